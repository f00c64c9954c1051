"""Adopted jobs that have nothing to do."""

from croncord.domain.model import ExitCodes
from croncord.domain.runs.lifecycle import RunState
from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions
from croncord.state.adoptions.table import AdoptedEntry, Adoption
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def a_false_guard_repairs_no_failure() -> Scene:
    cluster = listened("chat")
    job = cluster.job("a", exit_codes=ExitCodes(nothing=(199,)))
    adoption = Adoption(
        node="n1",
        entry=AdoptedEntry(id="3fa9c2d1e0", kind="crontab", file="/etc/cron.d/shop"),
        job_id=job.id,
        phase="adopted",
        request="adopt a",
        requested_at=cluster.now,
        requested_by="user:ada",
    )
    cluster.do(ChangeAdoptions, changes=(AdoptionChange(adoption=adoption),))
    for code in (1, 199):
        cluster.finish(cluster.start(cluster.run(job, str(code))), RunState.FAILED, exit_code=code)
    cluster.finish(cluster.start(cluster.run(job, "work")))
    return cluster
