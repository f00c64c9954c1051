"""Judges the four promises from what scripts did, what receivers got, and what users saw.

It imports nothing from the product. Each exception has a comment that begins with "Exception".
"""

import math
from collections import defaultdict
from itertools import combinations, pairwise
from typing import NamedTuple

from tests.simulation.promises.facts import HOUR, MINUTE, Violation, times_of, when

ONCE, LISTED, NOTIFIED, RIGHTS = "once and true", "listed", "notified", "rights"
_TEN_MINUTES = 10 * MINUTE
_END_FOR_PEOPLE = 3 * HOUR
"""A chat hears of an end once the problem has stayed away."""
_END_FOR_PROGRAMS = 20 * MINUTE
"""After a restore, Alertmanager lets the old cluster's alerts expire."""
_MARGIN = 5
"""A change this close to a scheduled time may or may not apply to it."""
_STARTUP = 20
_RUN_ROUTES = ("/run", "/pause", "/resume", "/mute", "/unmute", "/kill", "rerun", "/continue")
_RUN_ROUTES += ("acknowledge", "/backfill")
_JOB_ROUTES = ("/jobs", "/deleted-jobs", "/runs", "/failures", "/problems")


class Checker:
    def __init__(self, history):
        self._history = history
        self._deadlines = {}
        """Of each violation that is to be mended in time."""
        self._late = {}
        """By job ID, when it was first listed as late, and its limit then."""

    def deadline(self):
        return min(self._deadlines.values(), default=math.inf)

    def after_look(self, now, look):
        history = self._history
        for node in look.in_contact if look else ():
            history.contacts[node].append(now)
        # Exception: nothing is listed or sent without a quorum, and an older feature level
        # has the faults of its release. The time counts from their end.
        if look is None or not history.setup.is_upgraded:
            self._deadlines = {}
            return []
        if not history.setup_at(now - 2 * MINUTE).is_upgraded:
            history.listed_at_upgrade |= {it.key for it in look.problems}
        owed = list(_owed_work(history, look, now))
        unmet = dict.fromkeys(_unlisted(history, look, owed), _TEN_MINUTES)
        unmet |= dict.fromkeys(_still_listed(history, look), _TEN_MINUTES)
        unmet |= dict.fromkeys(self._not_late(look, now), _TEN_MINUTES)
        unmet |= dict(_unheard(history, look, owed, now))
        self._deadlines = {it: self._deadlines.get(it, now + limit) for it, limit in unmet.items()}
        return [it for it, deadline in self._deadlines.items() if deadline <= now]

    def after_request(self, exchange):
        return _exceeded_rights(self._history, exchange)

    def at_end(self, now, records):
        history = self._history
        records = {it.run_id: it for it in records}
        yield from _repeated(history)
        yield from _overlapping(history)
        yield from _untrue(history, records)
        yield from _unrecorded(history, records, now)
        yield from _not_on_time(history, now)
        yield from _workers_beyond_rights(history)

    def _not_late(self, look, now):
        history = self._history
        listed = {it.job_id for it in look.problems if it.kind == "late"}
        for job_id, job in history.setup.jobs.items():
            successes = [it.ended for it in _successes(history, job_id)]
            since, limit = self._late.get(job_id, (0, None))
            was_late = limit and limit == job.expected_within and not history.gap_at(since)
            # A host that was cut off can report an earlier success.
            if not was_late or any(it > since - limit for it in successes):
                self._late.pop(job_id, None)
            if job_id in listed:
                self._late.setdefault(job_id, (now, job.expected_within))
            elif job_id in self._late or _is_silent(history, job_id, successes, now):
                yield Violation(LISTED, "late", f"{job.name} is not listed as late")


# A scheduled time starts at most once, and its record agrees with what happened.


def _repeated(history):
    by_time = defaultdict(list)
    for it in history.starts:
        if it.time is not None and it.attempt == 1:
            by_time[it.job, it.time].append(it)
    for first, second in (pair for it in by_time.values() for pair in combinations(it, 2)):
        if not _may_repeat(history, *sorted((first, second), key=lambda it: it.began)):
            yield Violation(ONCE, "twice", f"{_told(first)}, and {_told(second)}")


def _may_repeat(history, first, second):
    if first.job_id and second.job_id and first.job_id != second.job_id:
        return True  # two jobs with one name
    if first.job == "b-patch" and first.node != second.node:
        return True
    # Exception: `restore --catch-up` asks for the times that the backup does not know.
    gap = history.gap_at(first.began)
    if gap and gap.catches_up and second.began > gap.at and not second.is_autonomous:
        return True
    # Exception: a user has resumed a job whose line is cron's again, which alerts at once.
    setups = history.setups_in(first.time - _MARGIN, second.began)
    if any(it.name == first.job and it.is_released for s in setups for it in s.jobs.values()):
        return not (first.job_id and second.job_id) and _was_resumed(history, first)
    # Exception: a user has taken the job from a host that kept running, against a warning.
    return first.node != second.node and any(map(_was_abandoned, (history,) * 2, (first, second)))


def _was_resumed(history, start):
    return any(job == start.job and at < start.began + _MARGIN for job, at in history.resumptions)


def _was_abandoned(history, start):
    """Whether a user has taken the job from the host that started it by itself."""
    if not start.is_autonomous:
        return False
    if any(job == start.job for job, _ in history.reclaims):
        return True
    for it in history.restores:
        is_absent = start.began <= it.at or start.node in history.setup_at(start.began).awaited
        if start.began > it.backup_at and is_absent:
            if not _is_delegated_in_backup(history, start, it):
                return True
    departures = [at for node, at in history.removals if node == start.node]
    departures += [it.backup_at for it in history.restores]
    for at in departures:
        jobs = (it.jobs.get(start.job_id) for it in history.setups_in(at - _MARGIN, math.inf))
        if len({it and it.placement for it in jobs}) > 1:
            return True
    return False


def _overlapping(history):
    """One host never runs a job twice at once, unless the job allows that."""
    by_place = defaultdict(list)
    for it in history.scripts:
        by_place[it.job_id, it.node].append(it)
    for first, second in (pair for it in by_place.values() for pair in pairwise(it)):
        setups = history.setups_in(first.began - HOUR, second.began)
        jobs = (it.jobs[first.job_id] for it in setups if first.job_id in it.jobs)
        if second.began < first.ended and not any(it.may_overlap for it in jobs):
            records = (history.records.get(it.run_id) for it in (first, second))
            # Exception: a backfill runs beside the others, and a lost run is not waited for.
            if not any(it is None or it.is_backfill or it.state == "lost" for it in records):
                yield Violation(ONCE, "overlap", f"{_told(first)}, and {_told(second)}")


def _untrue(history, records):
    scripts = {(it.run_id, it.attempt): it for it in history.scripts}
    for script in scripts.values():
        record = records.get(script.run_id)
        if script.job_id not in history.setup.jobs or (record and record.attempt > script.attempt):
            continue
        is_true = record and (record.state, record.node) == (script.result, script.node)
        if not is_true and not _may_be_unknown(history, script, record):
            yield Violation(ONCE, "untrue", f"{_told(script)} has the record {record}")
    for it in records.values():
        is_result = it.state in ("succeeded", "timed_out") or (it.state, it.reason) == (
            "failed",
            "",
        )
        if is_result and it.node and (it.run_id, it.attempt) not in scripts:
            yield Violation(ONCE, "invented", f"no script ran for {it}")


def _may_be_unknown(history, script, record):
    is_lost = record is not None and record.state == "lost"
    # Exception: a restore goes back to its backup. Only hosts report what it has delegated to them.
    if gap := history.gap_at(script.began) or history.gap_at(script.ended):
        is_uncertain = record is None or record.reason == "restored" or gap.catches_up
        if is_lost or (is_uncertain and not _is_delegated_in_backup(history, script, gap)):
            return True
    if _was_abandoned(history, script):
        return True
    # Exception: the only evidence was destroyed before the host could report it.
    contacts = (it for it in history.contacts[script.node] if it > script.ended + _STARTUP)
    unreported = script.began, min(contacts, default=math.inf)

    def happened(events):
        return any(it == script.node and unreported[0] <= at <= unreported[1] for it, at in events)

    if happened(history.wipes) and any(it == script.node for it, _ in history.removals):
        return True  # the cluster has not waited for a removed host
    return is_lost and happened([*history.losses, *history.wipes, *history.removals])


def _is_delegated_in_backup(history, script, restore):
    job = history.setup_at(restore.backup_at).jobs.get(script.job_id)
    return script.is_autonomous and job is not None and script.node in job.owners


def _unrecorded(history, records, now):
    recorded = {(it.job_id, it.time) for it in records.values() if it.is_scheduled}
    for job_id, job in history.setup.jobs.items():
        schedules = {it for _, setup in history.setups for it in _schedules(setup, job_id)}
        for time in times_of(schedules, 0, now - HOUR):
            if (job_id, time) not in recorded and _was_due(history, job_id, time):
                yield Violation(ONCE, "no record", f"{job.name} has no record of {when(time)}")
    steps = {it.upstream for it in records.values()}
    for it in records.values():
        if it.is_scheduled and it.state == "succeeded" and it.run_id not in steps:
            setups = history.setups_in(it.time - _MARGIN, now)
            if not history.gap_at(it.finished) and all(_has_step(s, it.job_id) for s in setups):
                yield Violation(ONCE, "no step", f"no step has followed {it}")


def _schedules(setup, job_id):
    job = setup.jobs.get(job_id)
    return job.schedules if job and not job.is_moving else ()


def _has_step(setup, job_id):
    job = setup.jobs.get(job_id)
    return job and any(it.upstream == job.name for it in setup.jobs.values())


def _was_due(history, job_id, time):
    gap = history.gap_at(time)
    at = gap.backup_at if gap else time
    setups = history.setups_in(at - _MARGIN, at + _MARGIN)
    return all(times_of(_schedules(it, job_id), time - 1, time) for it in setups)


def _not_on_time(history, now):
    """A host that has confirmed an autonomous job starts it, whatever becomes of the cluster."""
    duties = {}
    for (since, setup), (until, _) in pairwise([*history.setups, (now, None)]):
        duties = {key: it for key, it in duties.items() if key[1] in setup.awaited}
        for job_id, job in setup.jobs.items():
            duties |= {(job_id, node): job for node in job.owners - setup.awaited}
        for (job_id, node), job in duties.items():
            starts = [it for it in history.scripts if (it.job_id, it.node) == (job_id, node)]
            periods = [*history.disturbances[node], *((it.began, it.ended) for it in starts)]
            for time in times_of(job.schedules, since + _MARGIN, until - _MARGIN):
                # Exception: it was stopped or faulty then, or an earlier run was still active.
                if not any(begin < time + 1 and time < end + _STARTUP for begin, end in periods):
                    yield Violation(ONCE, "not started", f"{node}: {job.name} at {when(time)}")


def _told(start):
    by = "the script" if start.job_id else "cron's"
    return f"{by} {start.job} on {start.node} at {when(start.began)} ({start.result})"


# Work that failed or did not run is listed until it succeeds or a user gives it up.


class Setback(NamedTuple):
    job_id: str
    node: str
    """Only for a job that runs on every node."""
    value: str
    run: str
    at: float
    has_failed: bool
    """Whether the cluster can know that a script has failed."""


def _successes(history, job_id):
    return [it for it in history.starts if it.job_id == job_id and it.result == "succeeded"]


def _setbacks(history, look, now):
    jobs = history.setup.jobs
    for it in history.starts:
        if it.job_id in jobs and _has_failed(history, it, look, now):
            node = it.node if jobs[it.job_id].is_every_node else ""
            record = history.records.get(it.run_id)
            is_known = record is None or record.state != "lost"
            yield Setback(it.job_id, node, it.value, it.run_id or it.began, it.began, is_known)
    for it in history.records.values():
        job = jobs.get(it.job_id)
        if job and not job.is_heartbeat and _has_not_run(history, it):
            yield Setback(it.job_id, it.target, it.value, it.run_id, it.time, False)


def _has_failed(history, start, look, now):
    if start.result not in ("failed", "timed_out", "lost"):
        return False
    record, setup = history.records.get(start.run_id), history.setup
    if record:
        # Exception: a user has killed it, or it is from after the backup.
        is_forgotten = history.gap_at(start.ended) and record.state in ("missed", "skipped")
        return record.state != "killed" and not is_forgotten
    # Exception: its host cannot report it yet, or a pause holds its retry.
    is_held = max(setup.paused_until, setup.jobs[start.job_id].paused_until) > now
    is_reportable = not start.node or (start.node in look.in_contact and not is_held)
    return is_reportable and not history.gap_at(start.began) and not _was_abandoned(history, start)


def _has_not_run(history, record):
    if record.state != "skipped":
        has_not_run = record.state in ("missed", "lost") or record.reason == "start_failed"
        return has_not_run and record.reason != "deleted"
    # Exception: a user's own decision, or another run or failure stands for it.
    if record.reason in ("paused", "cluster_paused"):
        setups = history.setups_in(record.time - _MARGIN, record.finished + _MARGIN)
        jobs = (it.jobs[record.job_id] for it in setups if record.job_id in it.jobs)
        return max(it.paused_until for it in (*setups, *jobs)) < record.time - _MARGIN
    return record.reason not in _EXPLAINED_SKIPS


_EXPLAINED_SKIPS = {"deleted", "restored", "dependency_failed", "overlap", "queue_full", "replaced"}


def _owed_work(history, look, now):
    for it in _setbacks(history, look, now):
        successes = (s for s in _successes(history, it.job_id) if s.value == it.value)
        is_done = any(s.ended > it.at and it.node in ("", s.node) for s in successes)
        if not is_done and not _is_given_up(history, it, now):
            yield it


def _is_given_up(history, setback, now):
    if setback.node and any(
        node == setback.node and at > setback.at - _MARGIN for node, at in history.removals
    ):
        return True
    for it in history.acknowledgments:
        for setup in history.setups_in(it.at - _STARTUP, it.at) if it.at > setback.at else ():
            job = setup.jobs.get(setback.job_id)
            if job and it.job in (None, job.name):
                # Exception: at an older feature level, every acknowledgment gives work up.
                if not setup.is_upgraded or not _will_be_repeated(setup, job, setback.value):
                    return True
    return False


def _will_be_repeated(setup, job, value):
    has_upstream = any(
        it.name == job.upstream and it.paused_until < math.inf for it in setup.jobs.values()
    )
    is_started = job.is_heartbeat or has_upstream or job.schedules != ("@manual",)
    return is_started and value in job.scheduled_values and job.paused_until < math.inf


def _unlisted(history, look, owed):
    failing = {it.job_id for it in look.problems if it.kind == "failure"}
    for it in owed:
        if it.job_id not in failing or (it.job_id, it.node, it.value) not in look.failures:
            name = history.setup.jobs[it.job_id].name
            yield Violation(LISTED, "failure", f"{name} {it.node} {it.value} of {when(it.at)}")


def _still_listed(history, look):
    """Yield the failures of work whose scheduled run has succeeded since."""
    for job_id, node, value in look.failures:
        own = [it for it in history.records.values() if (it.job_id, it.value) == (job_id, value)]
        others = [it for it in own if it.state != "succeeded"]
        last = max((max(it.time, it.finished) for it in others), default=math.inf)
        # Exception: a backfill asks for the work of its own times.
        if not any(it.is_backfill for it in others) and any(
            it.is_scheduled and it.target == node and it.time > last for it in own
        ):
            yield Violation(LISTED, "no end", f"{job_id} {node} {value} has succeeded since")


def _is_silent(history, job_id, successes, now):
    """Whether a heartbeat job has had no ping within its limit. Paused time does not count."""
    job = history.setup.jobs[job_id]
    # Exception: a restored cluster cannot know of the pings since its backup.
    since, silent = max([0, *successes, *(it.at for it in history.restores)]), 0
    for (begin, setup), (end, _) in pairwise([*history.setups, (now, None)]):
        then = setup.jobs.get(job_id)
        if not setup.is_upgraded or (then and then.expected_within != job.expected_within):
            silent = 0
        elif then and not then.paused_until:
            silent += max(0, end - max(begin, since))
    return job.is_heartbeat and silent > job.expected_within + _MARGIN


# Each reachable channel learns of each problem that is routed to it, and of its end.


def _unheard(history, look, owed, now):
    """Yield each violation with the time that it may last."""
    setup = history.setup
    for channel, host in setup.receivers.items():
        receiver = look.receivers[host]
        if receiver.fault:
            continue
        for it in look.problems:
            is_known = receiver.subject(it.key) in receiver.open
            if not is_known and _is_for(channel, history, it, owed, now):
                if not _is_named_by_outage(setup, receiver, it, owed):
                    yield Violation(NOTIFIED, "start", f"{host} lacks {it.key}"), _TEN_MINUTES
        listed = {receiver.subject(it.key) for it in look.problems}
        for subject, heard_at in list(receiver.open.items()):
            if subject in listed:
                continue
            # Exception: a restore asks the admin to close the alerts from after the backup.
            if history.gap_at(heard_at):
                receiver.dismiss(subject)
            else:
                limit = _END_FOR_PEOPLE if receiver.is_for_people else _END_FOR_PROGRAMS
                yield Violation(NOTIFIED, "end", f"{host} still has {subject}"), limit


def _is_for(channel, history, problem, owed, now):
    setup = history.setup
    job = setup.jobs.get(problem.job_id)
    # Exception: users have asked for silence, with an acknowledgment, a mute or `after_failures`.
    if problem.is_acknowledged or (job and job.muted_until > now):
        return False
    # Exception: the user who has deleted an adopted job, or removed its node, was warned then.
    if problem.key.endswith("/unowned"):
        return False
    # Exception: an upgrade does not page for a job that had no node before; its misses do.
    # Nor can it know of a chat's new URL, which gets such problems with the next reminder.
    is_excused = problem.kind == "no_node" or _has_moved_before_upgrade(history, channel)
    if is_excused and problem.key in history.listed_at_upgrade:
        return False
    if job is None:
        return channel in setup.default_channels and problem.key != f"channel/{channel}"
    if problem.kind == "failure" and job.after_failures > 1:
        runs = defaultdict(set)
        for it in owed:
            runs[it.job_id, it.node, it.value].add(it.run)
        if not any(
            len(it) >= job.after_failures for key, it in runs.items() if key[0] == problem.job_id
        ):
            return False
    return channel in (
        job.channels or setup.channels_by_tag.get(job.name[0]) or setup.default_channels
    )


def _has_moved_before_upgrade(history, channel):
    hosts = {it.receivers.get(channel) for _, it in history.setups if not it.is_upgraded}
    return channel.startswith("chat") and len(hosts - {None}) > 1


def _is_named_by_outage(setup, receiver, problem, owed):
    # Exception: a chat has heard that a node is down, and that this job needs it.
    if problem.kind != "failure" or any(
        it.has_failed for it in owed if it.job_id == problem.job_id
    ):
        return False
    named = (names for key, names in receiver.jobs_of_outages.items() if key in receiver.open)
    return any(setup.jobs[problem.job_id].name in it for it in named)


# No account or worker causes or receives more than its rights allow.


def _exceeded_rights(history, it):
    if it.status == 500:
        yield Violation(RIGHTS, "crash", f"{it.request}: {it.response}")
    if it.account == "admin" or "{key}" in it.route:
        return
    revoked_at = history.revoked.get(it.account)
    # Exception: a restore brings back the tokens of its backup.
    if revoked_at and not history.gap_at(revoked_at) and 200 <= it.status < 300:
        yield Violation(RIGHTS, "revoked", f"{it.account} can still use {it.request}")
    jobs = {key: job for _, setup in history.setups for key, job in setup.jobs.items()}
    hidden = [word for key, job in jobs.items() if job.name[0] != "a" for word in (key, job.name)]
    for word in hidden:
        if word in it.response and word not in it.request:
            yield Violation(RIGHTS, "receives", f"{it.account} sees {word} in {it.request}")
        if word in it.commands:
            yield Violation(RIGHTS, "causes", f"{it.account} changes {word} with {it.request}")
    path = it.route.split()[1]
    may_change = {"team": True, "runner": path.endswith(_RUN_ROUTES), "viewer": False}[it.account]
    if it.commands and not (may_change and path.startswith(_JOB_ROUTES)):
        yield Violation(RIGHTS, "causes", f"{it.account} may not {it.request}")


def _workers_beyond_rights(history):
    for it in history.scripts:
        if it.node == "w2" and it.job[0] != "a":
            yield Violation(RIGHTS, "a worker runs", _told(it))
    received = b"".join(history.received["w2"])
    for text in (b"work of b-", b"B_PASSWORD"):
        if text in received:
            yield Violation(RIGHTS, "a worker receives", f"w2 is not for team b, but got {text}")
    for it in history.commands:
        if it.by in ("node:w1", "node:w2", "") and it.kind in ("PauseJob", "PauseCluster"):
            yield Violation(RIGHTS, "a worker causes", f"{it.by}: {it.kind}")
