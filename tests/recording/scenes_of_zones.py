"""Time zone rules."""

from datetime import timedelta

from croncord.state.cluster.zone_rules import (
    CorrectedTime,
    CorrectNextTimes,
    ShareZoneRules,
    ZoneRules,
    ZoneUpdate,
    pending_recalculation,
)
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def newer_zone_rules_move_the_next_run() -> Scene:
    """A repeated update and an outdated recalculation change nothing."""
    cluster = listened("chat")
    job = cluster.job("dump")
    old, new = (ZoneRules(version=it, data=it.encode(), node="n1") for it in ("2026a", "2026f"))
    first = ZoneUpdate(zone="Africa/Casablanca", rules=old)
    second = ZoneUpdate(zone=first.zone, rules=new, replaces=old, changes_offsets=True)
    for it in (first, second, second):
        cluster.do(ShareZoneRules, node="n1", tzdata=it.rules.version, updates=(it,))
    later = cluster.now + timedelta(hours=1)
    moved = CorrectedTime(job_id=job.id, job_version=job.version, due=job.next_due, next_due=later)
    for revision, jobs, last in ((0, (moved,), job.id), (1, (moved,), job.id), (1, (), "")):
        cluster.do(
            CorrectNextTimes,
            recalculation=pending_recalculation(cluster.state),
            zone_revision=revision,
            jobs=jobs,
            last_job=last,
        )
    return cluster
