"""Masks a job's credentials in what its runs contribute to problems and notifications.

Records and logs keep the text as it was printed. Masking it when it is read covers every
stored run, and changes nothing in the replicated state.

The values come from the version of the job that the run used. If that is no longer kept, as after
20 edits or a purge, the run's error line and log excerpt are omitted. Only its host knows a
credential from /etc/environment, so after an upstream run has passed one on, the items, errors and
excerpts of the downstream runs are withheld. Of too many variables, the shortest are examined.
"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Job, JobSpec
from croncord.domain.notifications.late_results import as_notification
from croncord.domain.notifications.model import LateResult, Notification, ProblemChange
from croncord.domain.notifications.text import CUT_MARK
from croncord.domain.runs.failure_cause import Cause, cause_of, error_of
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import FindRun, upstream_ids
from croncord.text.ansi import readable
from croncord.text.credential_masking import CredentialMask
from croncord.text.credentials import Credential, credentials_in_command, credentials_in_variable
from croncord.text.script_outputs import PASSES_CREDENTIAL

_SCANNED_CHARACTERS: Final = 64 * 1024
"""Of a script, and of all variables together, because the event loop waits for the scan."""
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
            found += _in_spec(it.spec)
        self._mask = CredentialMask(dict.fromkeys(found))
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


def mask_of_run(state: ClusterState, record_of: FindRun, run: Run) -> JobMask:
    """Upstream runs count too, because they pass on outputs, items and their errors."""
    found = (state.run(it) or record_of(it) for it in upstream_ids(run))
    upstream = [it for it in found if it is not None]
    given = [*_in_variables(tuple(run.environment.items()))]
    for key in dict.fromkeys((it.job_id, it.job_version) for it in upstream):
        if version := state.job_version(*key):
            given += _in_spec(version.spec)
    withholds = any(PASSES_CREDENTIAL in it.messages.warnings for it in upstream)
    if withholds and run.item:
        given.append(Credential(run.item, "anywhere"))
    own = state.job_version(run.job_id, run.job_version)
    return JobMask([own] if own else [], given, withholds=withholds)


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


def _in_spec(spec: JobSpec) -> Iterator[Credential]:
    yield from _in_variables((*spec.environment.items(), *spec.default_parameter_values().items()))
    arguments = shlex.join((*spec.container.command, *spec.container.args))
    # An import can move the line's command into quotes or a here-document.
    for command in filter(None, (spec.origin.line, arguments, spec.script)):
        yield from _in_command(command[:_SCANNED_CHARACTERS])


@lru_cache(maxsize=64)
def _in_variables(variables: tuple[tuple[str, str], ...]) -> tuple[Credential, ...]:
    found: list[Credential] = []
    room = _SCANNED_CHARACTERS
    for name, value in sorted(variables, key=lambda it: len(it[1])):
        room -= len(value)
        if room < 0:
            break
        found += credentials_in_variable(name, value)
    return tuple(found)


@lru_cache(maxsize=64)
def _in_command(command: str) -> tuple[Credential, ...]:
    return tuple(credentials_in_command(command))
