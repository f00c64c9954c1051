"""Each reachable channel learns of each problem that is routed to it in ten minutes, and of its end."""

import math
from collections import Counter
from itertools import pairwise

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
            is_quiet = _is_silenced(history, it, owed, now) or _is_old(history, it, channel)
            if not is_quiet and not _is_named_by_outage(history, receiver, it, owed):
                yield Violation(NOTIFIED, "start", f"{host} lacks {it.key}"), _START_WITHIN
        listed = {receiver.subject(it.key) for it in look.problems}
        for subject, heard_at in receiver.open.items():
            # Exception: a restore asks the admin to close the alerts from after the backup.
            is_forgotten = history.gap_at(heard_at) or _is_rerouted_at_level_5(history, heard_at)
            if subject not in listed and not is_forgotten:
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


def _is_old(history, problem, channel):
    """Exception: an upgrade repeats nothing that the older level's rules have settled."""
    if problem.kind == "no_node":
        return _had_no_node_at_upgrade(history, problem.job_id)
    if problem.key not in history.listed_at_upgrade:
        return False
    hosts = {it.receivers.get(channel) for _, it in history.setups if not it.is_upgraded}
    has_moved = len(hosts - {None}) > 1
    job = history.setup.jobs.get(problem.job_id)
    is_counted = problem.kind == "failure" and job.after_failures > 1
    return has_moved or is_counted or _is_rerouted_at_level_5(history)


def _had_no_node_at_upgrade(history, job_id):
    older = next((it for _, it in reversed(history.setups) if not it.is_upgraded), None)
    job = older and older.jobs.get(job_id)
    return bool(job and job.nodes and older.nodes.isdisjoint(job.nodes))


def _is_rerouted_at_level_5(history, since=0):
    """Exception: that level does not record which channels have received an alert."""
    since = max(since, MINUTE)  # a story begins with its first routes
    setups = (it for it in history.setups_in(since, math.inf) if it.level == 5)
    return any(_is_rerouted(*pair) for pair in pairwise(setups))


def _is_rerouted(old, new):
    jobs = old.jobs.keys() & new.jobs.keys()
    if any(old.jobs[it].channels != new.jobs[it].channels for it in jobs):
        return True
    return (old.default_channels, old.channels_by_tag) != (
        new.default_channels,
        new.channels_by_tag,
    )


def _is_named_by_outage(history, receiver, problem, owed):
    """Exception: a chat has heard that a node is down, and that this job needs it."""
    has_failed = any(it.has_failed for it in owed if it.job_id == problem.job_id)
    if problem.kind != "failure" or has_failed:
        return False
    named = (names for key, names in receiver.jobs_of_outages.items() if key in receiver.open)
    return any(history.setup.jobs[problem.job_id].name in it for it in named)
