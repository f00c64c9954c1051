"""Work that failed or did not run is listed until it succeeds or a user gives it up."""

import math
from itertools import pairwise
from typing import NamedTuple

from tests.simulation.promises.checker.once import was_abandoned
from tests.simulation.promises.facts import MARGIN, RESPONSE_SECONDS, Violation, when

LISTED = "listed"
_EXPLAINED_SKIPS = {"deleted", "restored", "dependency_failed", "overlap", "queue_full", "replaced"}


class Setback(NamedTuple):
    job_id: str
    node: str
    """Only for a job that runs on every node."""
    value: str
    run: str
    at: float
    has_failed: bool
    """Whether the cluster can know that a script has failed."""
    has_started: bool = True

    @property
    def work(self):
        return self.job_id, self.node, self.value


def owed_work(history, look, now):
    for it in _setbacks(history, look, now):
        successes = (done for done in history.successes(it.job_id) if done.value == it.value)
        is_done = any(_is_later(done, it) and it.node in ("", done.node) for done in successes)
        if not is_done and not _is_given_up(history, it):
            yield it


def _is_later(success, setback):
    """A host whose clock is ahead runs a later time before those that it misses are due."""
    is_passed_over = success.is_autonomous and not setback.has_started
    return success.ended > setback.at or (is_passed_over and (success.time or 0) > setback.at)


def _setbacks(history, look, now):
    jobs = history.setup.jobs
    for it in history.starts:
        if it.job_id in jobs and _has_failed(history, it, look, now):
            node = it.node if jobs[it.job_id].is_every_node else ""
            record = history.records.get(it.run_id)
            is_known = record is None or record.state != "lost"
            yield Setback(it.job_id, node, it.value, it.run_id or str(it.began), it.began, is_known)
    for it in history.records.values():
        job = jobs.get(it.job_id)
        # A heartbeat job without a ping is late.
        if job and not job.is_heartbeat and _has_not_run(history, it):
            work = it.job_id, it.target, it.value
            yield Setback(*work, it.run_id, it.time, has_failed=False, has_started=False)


def _has_failed(history, start, look, now):
    if start.result not in ("failed", "timed_out", "lost"):
        return False
    record, setup = history.records.get(start.run_id), history.setup
    is_after_backup = history.gap_at(start.began) or history.gap_at(start.ended)
    if record and record.state in ("missed", "skipped"):
        # Exception: the restored cluster does not know of it, or its host cannot report it yet.
        is_reported = start.node in look.in_contact and not was_abandoned(history, start)
        return is_reported and not is_after_backup
    if record:
        return record.state != "killed"  # Exception: a user has killed it.
    # Exception: its host cannot report it yet, or a pause holds its retry.
    is_held = max(setup.paused_until, setup.jobs[start.job_id].paused_until) > now
    is_reportable = not start.node or (start.node in look.in_contact and not is_held)
    return is_reportable and not is_after_backup and not was_abandoned(history, start)


def _has_not_run(history, record):
    if record.state != "skipped":
        has_not_run = record.state in ("missed", "lost") or record.reason == "start_failed"
        return has_not_run and record.reason != "deleted"
    upstream = history.records.get(record.upstream)
    if record.reason == "dependency_failed" and upstream and upstream.state == "succeeded":
        # Exception: a user had deleted the step when that late result came.
        return all(record.job_id in it.jobs for it in history.setups_in(record.finished, math.inf))
    if record.reason == "clock_set_back":
        return False  # Exception: its time comes again, and gets another record.
    # Exception: a user has decided so, or another run or failure stands for it.
    if record.reason not in ("paused", "cluster_paused"):
        return record.reason not in _EXPLAINED_SKIPS
    period = record.time - MARGIN, record.finished + MARGIN
    pauses = (*history.setups_in(*period), *history.versions_of(record.job_id, *period))
    return all(it.paused_until < period[0] for it in pauses)


def _is_given_up(history, setback):
    # Exception: a removed node owes no run of a job for every node.
    if any(node == setback.node and at > setback.at - MARGIN for node, at in history.removals):
        return True
    # Exception: neither does one that a restored backup does not know.
    if setback.node and (gap := history.gap_at(setback.at)):
        backup = history.setup_at(gap.backup_at)
        if setback.node not in backup.nodes | backup.awaited:
            return True
    record = history.records.get(setback.run)
    for it in (it for it in history.acknowledgments if it.at > setback.at):
        for setup in history.setups_in(it.at - RESPONSE_SECONDS, it.at):
            job = setup.jobs.get(setback.job_id)
            if job is None or it.job not in (None, job.name):
                continue
            # No scheduled run repeats the time of a backfill.
            if _is_of_backfill(history, record) or not _will_be_repeated(setup, job, setback):
                return True
    return False


def _is_of_backfill(history, record):
    """Whether it is a backfill's run, or a rerun of one."""
    if record is None:
        return False
    return record.is_backfill or _is_of_backfill(history, history.records.get(record.rerun_of))


def _will_be_repeated(setup, job, setback):
    if job.paused_until == math.inf:
        return False
    # Exception: no schedule runs the job on a node that has not returned after a restore.
    if setback.node in setup.awaited:
        return False
    upstream = (it for it in setup.jobs.values() if it.name == job.upstream)
    is_step = any(it.paused_until < math.inf for it in upstream)
    is_scheduled = job.is_heartbeat or is_step or job.schedules != ("@manual",)
    return is_scheduled and setback.value in job.scheduled_values


def wrong_failures(history, look, owed):
    failing = {it.job_id for it in look.problems if it.kind == "failure"}
    for it in owed:
        if it.job_id not in failing or it.work not in look.failures:
            yield Violation(LISTED, "failure", f"{it.work} of {when(it.at)} is not listed")
    for work in look.failures:
        if _has_succeeded_since(history, *work):
            yield Violation(LISTED, "no end", f"{work} is listed, but has succeeded since")


def _has_succeeded_since(history, job_id, node, value):
    own = [it for it in history.records.values() if (it.job_id, it.value) == (job_id, value)]
    others = [it for it in own if it.state != "succeeded"]
    if any(_is_of_backfill(history, it) for it in others):  # it asks for the work of its own times
        return False
    last = max((max(it.time, it.finished) for it in others), default=math.inf)
    return any(it.is_scheduled and it.target == node and it.time > last for it in own)


class Lateness:
    """A job that is late stays so until it succeeds, and so does a heartbeat job without pings."""

    def __init__(self, history):
        self._history = history
        self._late = {}
        """By job ID, when it was first listed as late, and its limit then."""

    def unlisted(self, look, now):
        listed = {it.job_id for it in look.problems if it.kind == "late"}
        for job_id, job in self._history.setup.jobs.items():
            if job_id in self._late and self._may_have_ended(job_id, job):
                del self._late[job_id]
            if job_id in listed:
                self._late.setdefault(job_id, (now, job.expected_within))
            elif job_id in self._late or (job.is_heartbeat and self._is_silent(job_id, job, now)):
                yield Violation(LISTED, "late", f"{job.name} is not listed as late")

    def _may_have_ended(self, job_id, job):
        since, limit = self._late[job_id]
        history = self._history
        for it in history.successes(job_id):
            # A host that was cut off can report a success from before then.
            is_reported_since = it.node and history.absence(it.node, it.ended)[1] > since
            if is_reported_since or it.ended > since - limit:
                return True
        return limit != job.expected_within or history.gap_at(since)

    def _is_silent(self, job_id, job, now):
        """Whether it has had no ping within its limit. Paused time does not count."""
        history, silent = self._history, 0
        pings = (it.ended for it in history.successes(job_id))
        # Exception: a restored cluster cannot know of the pings since its backup.
        since = max([0, *pings, *(it.at for it in history.restores)])
        for (begin, setup), (end, _) in pairwise([*history.setups, (now, None)]):
            then = setup.jobs.get(job_id)
            if then and then.expected_within != job.expected_within:
                silent = 0
            elif then and not then.paused_until:
                silent += max(0, end - max(begin, since))
        return silent > job.expected_within + MARGIN
