"""Changes of an adopted entry on its host."""

from msgspec.structs import replace

from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions, StartAdoptions
from croncord.state.adoptions.table import ADOPTIONS, Baseline
from tests.recording.scene import MINUTE, NOON, Scene, scene
from tests.recording.scenes_of_adoptions import change, start
from tests.recording.scenes_of_notifications import listened


@scene
def a_changed_entry_is_kept_updated_and_paused() -> Scene:
    cluster = listened("chat")
    job_id = start(cluster, "dump")
    adopted = {"phase": "adopted", "is_stopped": False}
    change(cluster, job_id, adopted, paused=False, next_due=NOON + MINUTE)
    baseline = Baseline(settings=(("A", "0123abcd"),), similar=(), is_current=True)
    for action in ("keep", "update", "pause"):
        quiet = ADOPTIONS.of(cluster.state)[job_id]
        change(cluster, job_id, {"has_conflict": True, "is_changed": True, "alert": "A is now set"})
        kept = ("4567abcd",) if action == "keep" else ()
        entry = replace(quiet.entry, baseline=replace(baseline, kept=kept))
        ended = replace(quiet, entry=entry, step=quiet.step + 1)
        changes = (AdoptionChange(adoption=ended, paused=action == "pause" or None),)
        command = StartAdoptions if action == "update" else ChangeAdoptions
        cluster.do(command, changes=changes, action=action)
    return cluster
