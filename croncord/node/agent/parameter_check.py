"""Checks the parameter values of workflow steps and delayed runs before they start.

A step inherits values that were valid for another job, and the job of a delayed run can change
while the run waits. All other runs were checked against the definition that they use.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from croncord.domain.jobs.parameters import read_value
from croncord.domain.model import JobSpec, Parameter
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.text.regex_process import run_tasks

_PROCESSES_MAX: Final = 2


def needs_check(run: Run) -> bool:
    """Whether a run is a workflow step or a delayed run."""
    is_delayed = run.trigger is Trigger.MANUAL and run.nominal_time > run.decided_at
    return is_delayed or bool(run.upstream or run.joined)


class ParameterCheck:
    """Checks values; patterns are matched in a limited number of subprocesses."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(_PROCESSES_MAX)

    async def values(self, spec: JobSpec, run: Run, secrets: Mapping[str, str]) -> dict[str, str]:
        """Return the non-secret values as they are passed to the script.

        Raises OSError, or a ValueError that names the invalid parameters but never a secret value.
        """
        values: dict[str, str] = {}
        errors: list[str] = []
        for parameter in spec.parameters:
            try:
                if (value := _read(parameter, run, secrets)) is not None:
                    values[parameter.name] = value
            except ValueError as error:
                errors.append(f"{parameter.name}: {error}")
        errors += await self._pattern_errors(spec, values)
        if errors:
            raise ValueError("; ".join(errors))
        return {name: value for name, value in values.items() if name not in secrets}

    async def _pattern_errors(self, spec: JobSpec, values: Mapping[str, str]) -> list[str]:
        checked = [it for it in spec.parameters if it.pattern and values.get(it.name)]
        if not checked:
            return []
        async with self._slots:
            answers = await run_tasks([("match", it.pattern, values[it.name]) for it in checked])
        if len(answers) < len(checked):
            return [f"{checked[len(answers)].name}: matching its pattern takes too long"]
        return [
            f"{it.name}: does not match the pattern {it.pattern}"
            for it, matches in zip(checked, answers, strict=True)
            if not matches
        ]


def _read(parameter: Parameter, run: Run, secrets: Mapping[str, str]) -> str | None:
    """Return a parameter's value, or None if there is nothing more to check. Raises ValueError."""
    name = parameter.name
    text = secrets.get(name, run.environment.get(name, ""))
    has_file = run.given is not None and name in run.given.names
    if has_file and parameter.kind != "file":
        raise ValueError("does not accept a file")
    if parameter.kind == "file" and text:
        raise ValueError("must be an uploaded file")
    if has_file:
        return None
    if text == parameter.default_value:
        _check_no_value_is_lost(parameter, run)
        # A default was checked when the job was saved. Without one, a value may be required.
        if text:
            return None
    if name not in secrets:
        return read_value(parameter, text)
    try:
        return read_value(parameter, text)
    except ValueError:  # its message may quote the value, as that for a date does
        raise ValueError(f"the secret value is not a valid {parameter.kind}") from None


def _check_no_value_is_lost(parameter: Parameter, run: Run) -> None:
    """Raise ValueError if a step would use its default although the workflow has a value.

    For example, `extract` got TOKEN as a secret, and `load` declares TOKEN as text.
    """
    if parameter.name in run.inherited.withheld:
        raise ValueError(
            "was not passed on: this job shares no tag with an upstream job, or a retry replaced "
            "only some of the input files"
        )
    accepted = parameter.kind if parameter.kind in ("secret", "file") else "text"
    offered = _inherited_kind(run, parameter.name)
    if offered and offered != accepted:
        raise ValueError(f"is a {parameter.kind} parameter, but the workflow has a {offered} value")


def _inherited_kind(run: Run, name: str) -> str:
    """Return the kind of the inherited value with that name, or "" if there is none."""
    inherited = run.inherited
    if any(secret.name == name for secret in inherited.secrets):
        return "secret"
    if inherited.given is not None and name in inherited.given.names:
        return "file"
    return "text" if inherited.values.get(name) else ""
