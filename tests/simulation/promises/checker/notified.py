"""Each reachable channel learns of each problem that is routed to it in ten minutes, and of its end."""

from collections import Counter

from tests.simulation.promises.facts import HOUR, MINUTE, Violation

NOTIFIED = "notified"
_START_WITHIN = 10 * MINUTE
# Exception: a chat hears of an end once the problem has stayed away, and after a restore,
# Alertmanager lets the old cluster's alerts expire.
_END_FOR_PEOPLE, _END_FOR_PROGRAMS = 3 * HOUR, 16 * MINUTE


def unheard(history, look, owed, now):
    """Yield each violation with the time that it may last."""
    for channel, host in history.setup.receivers.items():
        receiver = look.receivers[host]
        if receiver.fault:
            continue
        for it in look.problems:
            if receiver.subject(it.key) in receiver.open or not _is_routed(history, it, channel):
                continue
            is_quiet = _is_silenced(history, it, owed, now)
            if not is_quiet and not _is_named_by_outage(history, receiver, it, owed):
                yield Violation(NOTIFIED, "start", f"{host} lacks {it.key}"), _START_WITHIN
        listed = {receiver.subject(it.key) for it in look.problems}
        for subject, heard_at in receiver.open.items():
            # Exception: a restore asks the admin to close the alerts from after the backup.
            if subject not in listed and not history.gap_at(heard_at):
                limit = _END_FOR_PEOPLE if receiver.is_for_people else _END_FOR_PROGRAMS
                yield Violation(NOTIFIED, "end", f"{host} still has {subject}"), limit


def _is_routed(history, problem, channel):
    setup = history.setup
    job = setup.jobs.get(problem.job_id)
    if job is None:
        return channel in setup.default_channels and problem.key != f"channel/{channel}"
    return channel in (job.channels or setup.channels_by_tag.get(job.tag) or setup.default_channels)


def _is_silenced(history, problem, owed, now):
    # Exception: the user who has deleted an adopted job, or removed its node, was warned then.
    if problem.key.endswith("/unowned") and _may_be_unowned(history):
        return True
    # Exception: a user has asked for silence, with an acknowledgment, a mute or `after_failures`.
    job = history.setup.jobs.get(problem.job_id)
    if problem.is_acknowledged or (job and job.muted_until > now):
        return True
    if problem.kind != "failure" or job.after_failures == 1:
        return False
    runs = {(it.work, it.run) for it in owed if it.job_id == problem.job_id}
    return max(Counter(work for work, _ in runs).values(), default=0) < job.after_failures


def _may_be_unowned(history):
    adopted = {
        key for _, setup in history.setups for key, it in setup.jobs.items() if it.is_adopted
    }
    return bool(adopted - history.setup.jobs.keys() or history.removals or history.restores)


def _is_named_by_outage(history, receiver, problem, owed):
    """Exception: a chat has heard that a node is down, and that this job needs it."""
    has_failed = any(it.has_failed for it in owed if it.job_id == problem.job_id)
    if problem.kind != "failure" or has_failed:
        return False
    named = (names for key, names in receiver.jobs_of_outages.items() if key in receiver.open)
    return any(history.setup.jobs[problem.job_id].name in it for it in named)
