"""Masks a job's credentials in what its runs contribute to problems and notifications.

A node masks a log as it is written, but a record also has the run's inputs, and a stored record or
log can have text as it was printed. Masking on reading covers these, and changes nothing in the state.

The values come from the version of the job that the run used. If that is no longer kept, as after
20 edits or a purge, the run's error line and log excerpt are omitted. Only its host knows a
credential from /etc/environment, so after an upstream run has passed one on, the items, errors and
excerpts of the downstream runs are withheld.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.credentials import (
    DefinitionMask,
    credentials_in_job,
    credentials_in_run,
    mask_for,
)
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.notifications.late_results import as_notification
from croncord.domain.notifications.model import LateResult, Notification, ProblemChange
from croncord.domain.notifications.text import CUT_MARK
from croncord.domain.runs.failure_cause import Cause, cause_of, error_of
from croncord.domain.runs.record import LogInfo, Run
from croncord.state.cluster.feature_level import precedes_masked_logs
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import FindRun, upstream_ids
from croncord.text.ansi import readable
from croncord.text.credential_masking import MASK, bounded
from croncord.text.credentials import UNKNOWN, Credential
from croncord.text.script_outputs import PASSES_CREDENTIAL

_CUT_FROM: Final = 500
"""No shorter excerpt or detail has been cut to a limit."""
_WITHHELD: Final = "(withheld, because an upstream run has passed on a credential of its host)"


class JobMask:
    """Masks the credentials in these versions of a job, and in what its run was given."""

    def __init__(
        self, versions: Sequence[Job], given: Iterable[Credential] = (), *, withholds: bool = False
    ) -> None:
        """With `withholds`, the run was also given a credential whose value is not known here."""
        found = [*given]
        for it in reversed(versions):
            found += credentials_in_job(it.spec)
        self._mask = mask_for(tuple(dict.fromkeys(found)))
        self._is_known = bool(versions)
        self._withholds = withholds

    def text(self, text: str, *, is_start_cut: bool = False, is_end_cut: bool = False) -> str:
        def masked(words: str) -> str:
            return self._mask.masked(words, is_start_cut=is_start_cut, is_end_cut=is_end_cut)

        result = masked(text)
        # Escape sequences can split a value, and every view removes them.
        plain = readable(result)
        if plain != result and (masked_plain := masked(plain)) != plain:
            return masked_plain
        return result

    def printed(self, text: str) -> str:
        """Mask what a script printed. Withhold it if the job's definition is no longer known."""
        if not self._is_known or not text:
            return ""
        if self._withholds:
            return _WITHHELD
        if text.startswith(CUT_MARK):
            return CUT_MARK + self.text(text.removeprefix(CUT_MARK), is_start_cut=True)
        return self.text(text, is_start_cut=len(text) >= _CUT_FROM)

    def detail(self, text: str) -> str:
        *lines, last = text.split("\n")
        masked_last = self.text(last, is_end_cut=len(text) >= _CUT_FROM)
        return "\n".join([*map(self.text, lines), masked_last])

    def work(self, text: str) -> str:
        """Mask `Work.text`, which cuts the value of each parameter."""
        return ", ".join(self.text(it, is_end_cut="=" in it) for it in text.split(", "))


def given_credentials(
    state: ClusterState, record_of: FindRun, run: Run
) -> tuple[list[Credential], bool]:
    """Return the credentials in a run's inputs, and whether it was also given an unknown one.

    Upstream runs count too, because they pass on outputs, items and their errors.
    """
    return _given(state, run, _sources(state, record_of, run))


def _sources(state: ClusterState, record_of: FindRun, run: Run) -> list[Run]:
    """Return the upstream runs, and theirs in turn if they may have passed a credential along."""
    found: dict[str, Run] = {}
    waiting = [*upstream_ids(run)]
    while waiting:
        run_id = waiting.pop()
        if run_id not in found and (upstream := state.run(run_id) or record_of(run_id)):
            found[run_id] = upstream
            if upstream.messages.sealed_outputs:
                waiting += upstream_ids(upstream)
    return [*found.values()]


def _given(state: ClusterState, run: Run, upstream: Sequence[Run]) -> tuple[list[Credential], bool]:
    # The members of a group differ only in their items, which can be a thousand.
    inputs = {it.group or it.id: it for it in (*upstream, run)}.values()
    given = [it for each in inputs for it in credentials_in_run(each)]
    for key in dict.fromkeys((it.job_id, it.job_version) for it in upstream):
        if version := state.job_version(*key):
            given += credentials_in_job(version.spec)
    withholds = any(PASSES_CREDENTIAL in it.messages.warnings for it in upstream)
    if withholds and run.item:
        given.append(Credential(run.item, "anywhere"))
    return given, withholds


def mask_of_run(state: ClusterState, record_of: FindRun, run: Run) -> JobMask:
    given, withholds = given_credentials(state, record_of, run)
    own = state.job_version(run.job_id, run.job_version)
    return JobMask([own] if own else [], given, withholds=withholds)


def _credentials_of(state: ClusterState, record_of: FindRun, run: Run) -> list[Credential]:
    given, _ = given_credentials(state, record_of, run)
    own = state.job_version(run.job_id, run.job_version)
    versions = [own] if own else state.versions.get(run.job_id, ())
    return given + [it for job in versions for it in credentials_in_job(job.spec)]


def unmasked_credentials(
    state: ClusterState, record_of: FindRun, run: Run
) -> tuple[Credential, ...] | None:
    """Return the credentials that a run's stored logs can still have; None if they are masked."""
    upstream = _sources(state, record_of, run)
    known, withholds = _given(state, run, upstream)
    own = state.job_version(run.job_id, run.job_version) or _deleted_version(state, run)
    if own:
        known += credentials_in_job(own.spec)
    if not any(precedes_masked_logs(state, it) for it in (run, *upstream)):
        return (UNKNOWN,) if UNKNOWN in bounded(known) else None
    return bounded(known) if own and not withholds else (UNKNOWN,)


def _deleted_version(state: ClusterState, run: Run) -> Job | None:
    deleted = state.deleted_jobs.get(run.job_id)
    return deleted.job if deleted and deleted.job.version == run.job_version else None


def masked_items(state: ClusterState, record_of: FindRun, group: Sequence[Run]) -> dict[str, str]:
    """Return the masked form of each item of a run group; nothing if none has a credential."""
    runs = [it for it in group if it.item]
    if not runs:
        return {}
    mask = DefinitionMask(_credentials_of(state, record_of, runs[0]))
    together = "\n".join(it.item for it in runs)  # one scan is faster than a thousand
    if mask.value("", together) == together:
        return {}
    return {it.item: mask.value("", it.item) for it in runs}


def masked_run(state: ClusterState, record_of: FindRun, run: Run) -> Run:
    """Return a record as users see it who cannot edit the job."""
    known = _credentials_of(state, record_of, run)
    unmasked = unmasked_credentials(state, record_of, run)
    mask = JobMask((), [*known, *(unmasked or ())])
    inputs = DefinitionMask(known)

    def text(printed: str) -> str:
        return printed and mask.text(printed, is_start_cut=len(printed) >= _CUT_FROM)

    def log(info: LogInfo) -> LogInfo:
        """Hide the digest of an unmasked log, with which a password could be guessed offline."""
        return info if unmasked is None else replace(info, sha256=info.sha256 and MASK)

    attempts = (
        replace(it, log=log(it.log), details=replace(it.details, error=text(it.details.error)))
        for it in run.attempts
    )
    messages = replace(
        run.messages,
        outputs=inputs.variables(run.messages.outputs),
        notices=tuple(map(text, run.messages.notices)),
        warnings=tuple(map(text, run.messages.warnings)),
    )
    return replace(
        run,
        # With the digest and the masked script, a password could be guessed offline.
        script_sha256="" if known else run.script_sha256,
        environment=inputs.variables(run.environment),
        item=run.item and inputs.value("", run.item),
        messages=messages,
        attempts=tuple(attempts),
        log=log(run.log),
        excerpt=text(run.excerpt),
        error=text(run.error),
        detail=run.detail and JobMask((), known).detail(run.detail),
    )


def masked_work(state: ClusterState, record_of: FindRun, failure: OpenFailure) -> str:
    if not failure.work.text:
        return ""
    run = state.run(failure.run.id) or record_of(failure.run.id)
    mask = mask_of_run(state, record_of, run) if run else mask_of_job(state, failure.job_id)
    return mask.work(failure.work.text)


def masked_cause(mask: JobMask, run: Run) -> Cause:
    """Keep the ID, under which the problem may have been reported."""
    cause = cause_of(run)
    if not cause.message:
        return cause
    shown = replace(
        run,
        error=mask.printed(run.error),
        excerpt="" if run.error else mask.printed(run.excerpt),
        detail=mask.detail(run.detail),
    )
    return Cause(cause.id, error_of(shown))


def masked_notification(
    state: ClusterState, record_of: FindRun, notification: Notification
) -> Notification:
    """Return a notification as every channel must get it."""
    if notification.problems:
        notification = replace(
            notification, problems=tuple(_masked_change(state, it) for it in notification.problems)
        )
    if notification.other_results:
        results = (
            _masked_result(state, record_of, notification, it) for it in notification.other_results
        )
        notification = replace(notification, other_results=tuple(results))
    if not notification.job_id or not (
        notification.excerpt or notification.error or notification.detail or notification.work
    ):
        return notification
    run = state.run(notification.run_id) or record_of(notification.run_id)
    mask = mask_of_run(state, record_of, run) if run else mask_of_job(state, notification.job_id)
    return replace(
        notification,
        excerpt=mask.printed(notification.excerpt),
        error=mask.printed(notification.error),
        detail=mask.detail(notification.detail),
        work=mask.work(notification.work),
    )


def _masked_result(
    state: ClusterState, record_of: FindRun, notification: Notification, result: LateResult
) -> LateResult:
    event = masked_notification(state, record_of, as_notification(notification, result))
    return replace(result, excerpt=event.excerpt, error=event.error, detail=event.detail)


def _masked_change(state: ClusterState, change: ProblemChange) -> ProblemChange:
    """Mask the cause of a failure, which a stored change can have as it was printed."""
    if not change.detail or not change.key.startswith("failure/"):
        return change
    return replace(change, detail=mask_of_job(state, change.job_id).printed(change.detail))


def mask_of_job(state: ClusterState, job_id: str) -> JobMask:
    """For text of an unknown run, which any retained version may have printed."""
    return JobMask(state.versions.get(job_id, ()))
