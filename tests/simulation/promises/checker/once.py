"""A scheduled time starts at most once, and its record agrees with what happened."""

from collections import defaultdict
from itertools import combinations, pairwise

from tests.simulation.promises.facts import HOUR, MARGIN, Violation, times_of, when

ONCE = "once and true"
_STARTUP_SECONDS = 20


def violations(history, records, now):
    yield from _repeated(history)
    yield from _overlapping(history)
    yield from _untrue(history, records)
    yield from _unfounded(history, records)
    yield from _unrecorded(history, records, now)
    yield from _not_on_time(history, now)


def _repeated(history):
    by_start = defaultdict(list)
    for it in sorted(history.starts, key=lambda it: it.began):
        if it.time is not None and it.attempt == 1:
            by_start[it.job, it.time].append(it)
        elif it.run_id:
            by_start[it.run_id, it.attempt].append(it)
    for first, second in (pair for it in by_start.values() for pair in combinations(it, 2)):
        if not _may_repeat(history, first, second):
            yield Violation(ONCE, "twice", f"{first}, and {second}")


def _may_repeat(history, first, second):
    if not (first.job_id and second.job_id):
        return _may_run_beside_cron(history, first, second)
    if first.job_id != second.job_id:  # a new job with the name of a deleted one
        return True
    # Exception: `restore --catch-up` asks for the times that the backup does not know.
    for it in history.restores:
        is_between = it.covers(first.began) and it.at < second.began
        if is_between and it.catches_up and not second.is_autonomous:
            return True
    if first.time is None:
        return False
    if first.node == second.node:
        return was_abandoned(history, first) or _was_replaced_after_removal(history, first, second)
    jobs = history.versions_of(first.job_id, first.time - MARGIN, second.began)
    is_for_each_node = any(it.is_every_node for it in jobs)
    return is_for_each_node or was_abandoned(history, first) or was_abandoned(history, second)


def _was_replaced_after_removal(history, first, second):
    """Exception: a removed host kept running, and a new disk then took its name."""
    left, _ = history.absence(first.node, first.began)
    removals = (at for node, at in history.removals if node == first.node)
    wipes = (at for host, at in history.wipes if host == first.node)
    was_removed = first.is_autonomous and any(left <= at < first.began for at in removals)
    return was_removed and any(first.began < at < second.began for at in wipes)


def _may_run_beside_cron(history, first, second):
    job_id = first.job_id or second.job_id

    def is_released(after, until):
        return any(it.is_released for it in history.versions_of(job_id, after, until))

    # Exception: the backup is older than the release. The restore warns of that.
    left, _ = history.absence(first.node, first.began)
    if any(left < it.at and is_released(it.backup_at, it.at) for it in history.restores):
        return True
    # Exception: a user has resumed a job whose line is cron's again.
    resumed = (at for job, at in history.resumptions if job == first.job and at < second.began)
    then = (it for at in resumed for it in history.versions_of(job_id, at - MARGIN, at))
    is_resumed = any(it.is_released or it.is_moving for it in then)
    return is_resumed and is_released(first.time, second.began)


def was_abandoned(history, start):
    """Exception: while its host was out of contact, a user has taken the job from that host."""
    if not start.is_autonomous:
        return False
    left, back = history.absence(start.node, start.began)
    if any(job == start.job and left <= at <= back for job, at in history.reclaims):
        return True
    restores = [it for it in history.restores if left <= it.at <= back]
    if not all(_is_delegated_in_backup(history, start, it) for it in restores):
        return True
    removals = [at for node, at in history.removals if node == start.node and left <= at <= back]
    jobs = (it.jobs.get(start.job_id) for it in history.setups_in(left, back))
    has_moved = len({it and it.placement for it in jobs}) > 1
    return has_moved and bool(removals or restores)


def _is_delegated_in_backup(history, script, restore):
    setup = history.setup_at(restore.backup_at)
    job = setup.jobs.get(script.job_id)
    if not script.is_autonomous or job is None or script.node not in job.owners:
        return False
    if max(setup.paused_until, job.paused_until) > script.time:
        return False
    return bool(times_of(job.schedules, script.time - 1, script.time))


def _overlapping(history):
    """A job never runs twice at once, unless it allows that."""
    by_job = defaultdict(list)
    for it in history.scripts:
        by_job[it.job_id].append(it)
    for first, second in (pair for it in by_job.values() for pair in combinations(it, 2)):
        if second.began >= first.ended:
            continue
        jobs = history.versions_of(first.job_id, first.began - HOUR, second.began)
        if any(it.may_overlap for it in jobs):
            continue
        is_apart = any(it.is_every_node for it in jobs) or any(
            was_abandoned(history, it) for it in (first, second)
        )
        if first.node != second.node and is_apart:
            continue
        records = (history.records.get(it.run_id) for it in (first, second))
        # A backfill runs beside the others, and the cluster does not wait for a lost run.
        if not any(it is None or it.is_backfill or it.state == "lost" for it in records):
            yield Violation(ONCE, "overlap", f"{first}, and {second}")


def _untrue(history, records):
    scripts = {(it.run_id, it.attempt): it for it in history.scripts}
    for script in scripts.values():
        record = records.get(script.run_id)
        if script.job_id not in history.setup.jobs or (record and record.attempt > script.attempt):
            continue
        is_true = record and (record.state, record.node) == (script.result, script.node)
        if not is_true and not _may_be_unknown(history, script, record):
            yield Violation(ONCE, "untrue", f"{script} has the record {record}")
    for it in records.values():
        is_result = it.state in ("succeeded", "failed", "timed_out") and it.reason != "start_failed"
        if is_result and it.node and (it.run_id, it.attempt) not in scripts:
            yield Violation(ONCE, "invented", f"no script ran for {it}")


def _may_be_unknown(history, script, record):
    is_lost = record is not None and record.state == "lost"
    # Exception: a restore goes back to its backup. Hosts report only what that has delegated.
    _, reported = history.absence(script.node, script.ended)
    for it in history.restores:
        is_unreported = script.began < it.backup_at < reported
        if is_lost and is_unreported:
            return True
        if is_unreported or it.covers(script.began) or it.covers(script.ended):
            is_uncertain = record is None or record.reason == "restored" or it.catches_up
            if is_lost or (is_uncertain and not _is_delegated_in_backup(history, script, it)):
                return True
    # Exception: the only evidence was destroyed before the host could report it.
    left, back = history.absence(script.node, script.ended + _STARTUP_SECONDS)

    def has_happened(events, since=script.began):
        return any(node == script.node and since <= at <= back for node, at in events)

    if has_happened(history.wipes) and has_happened(history.removals, left):
        return True
    is_destroyed = has_happened([*history.losses, *history.wipes, *history.removals])
    return (is_lost and is_destroyed) or was_abandoned(history, script)


def _unfounded(history, records):
    """A skip or kill that is no failure has the cause that its record names."""
    for it in records.values():
        if it.state in ("skipped", "killed") and not _has_cause(history, records, it):
            yield Violation(ONCE, "unfounded", f"nothing has caused {it}")


def _has_cause(history, records, record):
    begin, end = min(record.time, record.finished) - MARGIN, record.finished + MARGIN
    if record.reason == "deleted":
        return any(record.job_id not in it.jobs for it in history.setups_in(begin, end))
    if record.reason == "dependency_failed":
        upstream = records.get(record.upstream)
        if upstream is None or upstream.state != "succeeded":
            return True
        return record.finished < _reported_at(history, upstream)  # it was lost then
    if record.reason in ("overlap", "queue_full", "replaced"):
        own = (it for it in records.values() if it.job_id == record.job_id and it is not record)
        active = (it for it in own if it.time <= end and _reported_at(history, it) >= begin)
        return any(map(_has_waited, active))
    if record.state == "killed":
        name = history.setup.jobs[record.job_id].name if record.job_id in history.setup.jobs else ""
        return any(name in ("", job) and begin <= at for job, at in history.kills)
    return True


def _reported_at(history, record):
    if record.state not in ("succeeded", "failed", "timed_out") or not record.node:
        return record.finished
    return history.absence(record.node, record.finished)[1]


def _has_waited(record):
    if record.reason == "deleted":  # it was open until its job was deleted
        return True
    return record.state != "skipped" or record.finished > record.time + MARGIN


def _unrecorded(history, records, now):
    recorded = {(it.job_id, it.time) for it in records.values() if it.is_scheduled}
    for job_id, job in history.setup.jobs.items():
        schedules = {it for job in history.versions_of(job_id, 0, now) for it in job.schedules}
        for time in times_of(schedules, 0, now - HOUR):
            if (job_id, time) not in recorded and _was_due(history, job_id, time):
                yield Violation(ONCE, "no record", f"{job.name} has no record of {when(time)}")
    followed = {it.upstream for it in records.values()}
    for it in records.values():
        lacks_step = it.is_scheduled and it.state == "succeeded" and it.run_id not in followed
        setups = history.setups_in(it.time - MARGIN, now)
        if lacks_step and not history.gap_at(it.finished) and _has_step(setups, it.job_id):
            yield Violation(ONCE, "no step", f"no step has followed {it}")


def _was_due(history, job_id, time):
    gap = history.gap_at(time)
    at = gap.backup_at if gap else time
    jobs = (it.jobs.get(job_id) for it in history.setups_in(at - MARGIN, at + MARGIN))
    return all(it and not it.is_moving and times_of(it.schedules, time - 1, time) for it in jobs)


def _has_step(setups, job_id):
    return all(
        job_id in it.jobs and any(job.upstream == it.jobs[job_id].name for job in it.jobs.values())
        for it in setups
    )


def _not_on_time(history, now):
    """A host that has confirmed an autonomous job starts it, whatever becomes of the cluster."""
    duties = {}
    for (since, setup), (until, _) in pairwise([*history.setups, (now, None)]):
        duties = {
            (job_id, node): it for (job_id, node), it in duties.items() if node in setup.awaited
        }
        for job_id, job in setup.jobs.items():
            duties |= {(job_id, node): job for node in job.owners - setup.awaited}
        for (job_id, node), job in duties.items():
            for time in times_of(job.schedules, since + MARGIN, until - MARGIN):
                if not _has_started_or_could_not(history, job_id, node, time):
                    yield Violation(ONCE, "not started", f"{node}: {job.name} at {when(time)}")


def _has_started_or_could_not(history, job_id, node, time):
    own = [it for it in history.scripts if (it.job_id, it.node) == (job_id, node)]
    if any(it.began < time + 1 and time < it.ended + 1 for it in own):  # or an earlier run's
        return True
    wipes = (at for host, at in history.wipes if host == node)
    periods = [*history.disturbances[node], *((it, history.absence(node, it)[1]) for it in wipes)]
    return any(begin < time + 1 and time < end + _STARTUP_SECONDS for begin, end in periods)
