"""Validation of the values that a link or an earlier run puts into the run form."""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from croncord.domain.jobs.parameters import read_value
from croncord.domain.model import Parameter
from croncord.errors import FieldError
from croncord.operations.jobs import JobAnswer

_OPTIONS: Final = frozenset({"run", "continue", "node", "at"})
"""Query parameters of the form itself."""
_NOT_IN_LINKS: Final = frozenset({"secret", "file"})
_SHOWN_MAX: Final = 20


def link_errors(job: JobAnswer, query: Mapping[str, str]) -> Iterator[FieldError]:
    """Yield an error for each name in the link that the form cannot fill in."""
    kinds = {it.name: it.kind for it in job.parameters}
    known = [*kinds, *job.environment]
    accepted = f"the job accepts {', '.join(known)}" if known else "the job has no parameters"
    for name in [it for it in query if it not in known and it not in _OPTIONS][:_SHOWN_MAX]:
        yield FieldError("", f"The link sets the unknown parameter {name[:64]!r}; {accepted}.")
    for name, kind in kinds.items():
        if kind in _NOT_IN_LINKS and query.get(name) and name not in _OPTIONS:
            yield FieldError(f"parameters.{name}", "cannot be set by a link; fill in this field")


def read_values(job: JobAnswer, given: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the valid values as the script gets them, and the error of each invalid one."""
    values, errors = {}, {}
    for parameter in msgspec.convert(job.parameters, list[Parameter], from_attributes=True):
        if parameter.kind not in _NOT_IN_LINKS and (text := given.get(parameter.name)):
            try:
                values[parameter.name] = read_value(parameter, text)
            except ValueError as error:
                errors[parameter.name] = str(error)
    return values, errors
