# Replicated state: CONTRIBUTING.md says how to change it.
"""The meaning of exit codes and `::warning` lines. Nodes know only 0 and other codes."""

from collections.abc import Iterator

import msgspec

from croncord.domain.model import ExitCodes
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.errors import FieldError


def meaning_of(codes: ExitCodes, exit_code: int) -> tuple[RunState, Reason | None]:
    if exit_code in codes.warning:
        return RunState.SUCCEEDED, Reason.WARNING
    if exit_code in codes.nothing:
        return RunState.SUCCEEDED, Reason.NOTHING_TO_DO
    return RunState.SUCCEEDED if exit_code in codes.success else RunState.FAILED, None


def with_meaning(run: Run, codes: ExitCodes) -> Run:
    """Return a finished attempt with the state and reason that its exit code and warnings give it."""
    state = run.state
    reason = run.reason
    if codes != ExitCodes() and (exit_code := _own_exit_code(run)) is not None:
        state, reason = meaning_of(codes, exit_code)
    if state is RunState.SUCCEEDED and reason is None and run.messages.warnings:
        reason = Reason.WARNING
    return msgspec.structs.replace(run, state=state, reason=reason)


def as_nothing_after_failure(run: Run) -> Run:
    """Return the warning for a script that found nothing to do where it had failed before."""
    detail = (
        "the script found nothing to do after it had failed. Check whether the failed attempt "
        "left work undone; jobs that depend on its success were not started"
    )
    return msgspec.structs.replace(
        run, reason=Reason.WARNING, variant="nothing_after_failure", detail=detail
    )


def as_nothing_after_missing_start(run: Run) -> Run:
    """Return the same warning where the earlier script never started, as in a missed run."""
    detail = (
        "the script found nothing to do, so the failure of the run that it repeats stays open. "
        "Acknowledge that failure if no work is left"
    )
    return msgspec.structs.replace(as_nothing_after_failure(run), detail=detail)


def forbids_retry(codes: ExitCodes, run: Run) -> bool:
    return _own_exit_code(run) in codes.no_retry


def _own_exit_code(run: Run) -> int | None:
    """Return the exit code, unless a signal, limit, timeout or kill ended the script."""
    has_exited = run.state in (RunState.SUCCEEDED, RunState.FAILED) and run.signal is None
    return run.exit_code if has_exited and run.reason is None else None


def exit_code_errors(codes: ExitCodes) -> Iterator[FieldError]:
    if not (codes.success or codes.warning or codes.nothing):
        yield FieldError("exit_codes.success", "is empty, so every run would fail; add 0")
    listed_in: dict[int, str] = {}
    for kind, listed in msgspec.structs.asdict(codes).items():
        if twice := [code for code in listed if listed_in.setdefault(code, kind) != kind]:
            yield FieldError(
                f"exit_codes.{kind}",
                f"{twice[0]} is also in exit_codes.{listed_in[twice[0]]}; "
                "set both lists so that it is in only one",
            )
