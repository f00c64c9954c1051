"""Checks of users' regular expressions, which run in `regex_worker` and never in the daemon.

Both compiling and matching can take minutes, and `re` holds the interpreter lock while it matches.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from croncord.domain.jobs.credentials import masked_field_errors
from croncord.domain.jobs.parameters import not_a_pattern
from croncord.domain.jobs.validation import check_consistency, read_job_fields
from croncord.domain.model import JobSpec, Parameter
from croncord.errors import FieldError, Invalid, NotReady
from croncord.service.auth.rbac import Caller
from croncord.service.concurrency_limit import Slots
from croncord.text.regex_process import run_tasks

PROCESSES_MAX: Final = 2
"""The patterns that a node compiles or matches at the same time."""
_REMEMBERED_MAX: Final = 1000
_TOO_SLOW: Final = "takes too long to compile; use a simpler pattern"


class PatternChecker:
    """Runs pattern checks in subprocesses. Each method raises NotReady if too many are queued."""

    def __init__(self) -> None:
        self._slots = Slots("pattern checks", PROCESSES_MAX)
        self._valid: dict[str, None] = {}
        """Patterns that compiled, oldest first: the job form validates after each change."""

    async def read_job(
        self, caller: Caller, fields: Mapping[str, Any], stored: JobSpec | None = None
    ) -> JobSpec:
        """Return what `croncord.domain.jobs.validation.read_job` does. Raises Invalid.

        Every definition that a user or a source submits is read here, so a masked copy ends here.
        """
        if errors := masked_field_errors(fields, stored):
            raise Invalid(errors)
        spec = read_job_fields(fields)
        await self.check_job(caller, spec, stored)
        return spec

    async def check_job(self, caller: Caller, spec: JobSpec, stored: JobSpec | None = None) -> None:
        """Raise Invalid if fields contradict each other or a pattern does not compile.

        The patterns of `stored` were accepted when it was saved, and stay valid.
        """
        accepted = {""}
        if stored is not None:
            accepted.update(it.pattern for it in stored.parameters)
        patterns = dict.fromkeys(it.pattern for it in spec.parameters)
        new = [it for it in patterns if it not in accepted and it not in self._valid]
        errors = await self._compile(caller, "compile", new)
        if not any(errors.values()):  # otherwise each retry would get further than the last
            self._valid |= dict.fromkeys(errors)
        while len(self._valid) > _REMEMBERED_MAX:
            del self._valid[next(iter(self._valid))]
        check_consistency(spec, lambda pattern: errors.get(pattern, ""))

    async def search_error(self, caller: Caller, pattern: str) -> str:
        """Return why a log search cannot use the pattern; empty if it can."""
        return (await self._compile(caller, "compile_bytes", [pattern]))[pattern]

    async def value_errors(
        self, caller: Caller, values: Sequence[tuple[Parameter, str]]
    ) -> list[FieldError]:
        """Return an error for each value that does not match its parameter's pattern.

        An empty value always passes.
        """
        asked = [(it, value) for it, value in values if it.pattern and value]
        answers = await self._run(caller, [("match", it.pattern, value) for it, value in asked])
        if len(answers) < len(asked):
            slow = asked[len(answers)][0].name
            message = (
                f"matching the value of {slow} against its pattern takes too long; use a simpler "
                "pattern"
            )
            return [FieldError("parameters", message)]
        return [
            FieldError(f"parameters.{it.name}", f"does not match the pattern {it.pattern}")
            for (it, _), matches in zip(asked, answers, strict=True)
            if not matches
        ]

    async def _compile(self, caller: Caller, task: str, patterns: Sequence[str]) -> dict[str, str]:
        """Return each pattern's error or an empty text, up to the first that exceeds a limit."""
        answers = await self._run(caller, [(task, pattern) for pattern in patterns])
        errors = [answer and not_a_pattern(answer) for answer in answers]
        return dict(zip(patterns, [*errors, _TOO_SLOW], strict=False))

    async def _run(self, caller: Caller, tasks: Sequence[Sequence[str]]) -> list[Any]:
        """Return the answers to the tasks that finished within the limits."""
        if not tasks:
            return []
        async with self._slots.hold(caller.quota_name):
            try:
                return await run_tasks(tasks)
            except OSError as error:
                message = f"this node cannot start a process to check patterns: {error}"
                raise NotReady(message, hint="Try again, or use another node.") from error
