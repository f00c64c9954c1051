"""The recognized credentials in a job's definition and in a run's inputs, and their masking."""

import shlex
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import islice
from typing import Final, TypeVar

from msgspec.structs import replace

from croncord.domain.model import JobSpec, Parameter
from croncord.domain.runs.record import Run
from croncord.errors import FieldError
from croncord.text.credential_masking import CredentialMask, bounded, with_spans_masked
from croncord.text.credentials import (
    UNKNOWN,
    Credential,
    Span,
    credentials_in_command,
    credentials_in_variable,
    spans_in_command,
    spans_in_prose,
    spans_in_variable,
)

MASKED: Final = "***masked***"
"""Stands for a credential in a definition. Unlike `***`, it is in no script by chance."""
MASKED_ERROR: Final = (
    f"contains {MASKED} in place of a credential, because it was copied by a user or token that "
    "cannot edit the job; put the real value there, or use a secret"
)
_MATCHES_MAX: Final = 5000
"""In a script, or in all variables together. The event loop waits for the scan, so it ends there."""
_RESULTS_MAX: Final = 4096
_MASKED_FIELDS: Final = (
    *("script", "description", "environment", "parameters", "container", "for_each", "origin"),
    *("fail_on_text", "warn_on_text"),
)

_Variables = tuple[tuple[str, str], ...]
_Text = TypeVar("_Text", bound=Hashable)
_Result = TypeVar("_Result")


def _cached(scan: Callable[[_Text], _Result]) -> Callable[[_Text], _Result]:
    """Cache by the argument's 64-bit hash, because `lru_cache` would keep each script in memory."""
    results: OrderedDict[int, _Result] = OrderedDict()

    def cached(text: _Text) -> _Result:
        key = hash(text)
        if (result := results.pop(key, None)) is None:
            result = scan(text)
        results[key] = result
        if len(results) > _RESULTS_MAX:
            results.popitem(last=False)
        return result

    return cached


def credentials_in_job(spec: JobSpec) -> list[Credential]:
    variables = [*spec.environment.items(), ("", "\n".join(spec.for_each.items))]
    for it in spec.parameters:
        variables += [(it.name, value) for value in (it.default, *it.by_schedule.values())]
    found = [*_in_variables(tuple(variables))]
    arguments = shlex.join((*spec.container.command, *spec.container.args))
    # An import can move the line's command into quotes or a here-document.
    for command in filter(None, (spec.origin.line, arguments, spec.script)):
        found += _in_command(command)
    return found


def credentials_in_run(run: Run) -> tuple[Credential, ...]:
    return _in_variables((*run.environment.items(), ("", run.item)))


@_cached
def _in_variables(variables: _Variables) -> tuple[Credential, ...]:
    return _first_matches(
        it for name, value in variables if value for it in credentials_in_variable(name, value)
    )


@_cached  # a node asks before each run
def _in_command(command: str) -> tuple[Credential, ...]:
    return _first_matches(credentials_in_command(command))


def _first_matches(matches: Iterator[Credential]) -> tuple[Credential, ...]:
    first = [*islice(matches, _MATCHES_MAX)]
    if next(matches, None):
        first.append(UNKNOWN)
    return tuple(dict.fromkeys(first))


@_cached  # each request of a viewer asks
def _spans(question: tuple[tuple[Credential, ...], str | None, str]) -> list[Span]:
    """Return what to mask, given the known credentials, a variable's name if any, and the text."""
    known, name, text = question
    mask = mask_for(known)
    if mask.masks_all:
        return [*mask.known_spans(text)]
    marked = spans_in_command(text) if name is None else spans_in_variable(name, text)
    return [*marked, *mask.known_spans(text)]


@lru_cache(maxsize=64)
def mask_for(credentials: tuple[Credential, ...]) -> CredentialMask:
    return CredentialMask(credentials)


class DefinitionMask:
    """Masks what marks itself as a credential, and the known ones wherever else they occur."""

    def __init__(self, known: Iterable[Credential], mask: str = MASKED) -> None:
        self._credentials = bounded(known)
        self._known = mask_for(self._credentials)
        self._mask = mask

    def text(self, text: str, spans: Iterable[Span] = ()) -> str:
        return with_spans_masked(text, [*spans, *self._known.known_spans(text)], self._mask)

    def command(self, text: str) -> str:
        return with_spans_masked(text, _spans((self._credentials, None, text)), self._mask)

    def description(self, text: str) -> str:
        """Also mask the crontab line that an import has quoted, which the job may no longer have."""
        spans = spans_in_prose(text)
        first_line = text.partition("\n")[0]
        if first_line.startswith("From ") and ": " in first_line:
            spans += spans_in_command(first_line)
        return self.text(text, spans)

    def value(self, name: str, value: str) -> str:
        return with_spans_masked(value, _spans((self._credentials, name, value)), self._mask)

    def variables(self, variables: Mapping[str, str]) -> dict[str, str]:
        return {name: self.value(name, it) for name, it in variables.items()}

    def arguments(self, arguments: tuple[str, ...]) -> tuple[str, ...]:
        """Scan the arguments together, because one can be the value of the option before it."""
        spans = _spans((self._credentials, None, " ".join(arguments)))
        masked = []
        at = 0
        for it in arguments:
            end = at + len(it)
            own = [(max(a, at) - at, min(b, end) - at) for a, b in spans if a < end and b > at]
            masked.append(with_spans_masked(it, own, self._mask))
            at = end + 1
        return tuple(masked)

    def parameter(self, parameter: Parameter) -> Parameter:
        name = parameter.name
        return replace(
            parameter,
            title=self.description(parameter.title),
            default=self.value(name, parameter.default),
            choices=tuple(self.value(name, it) for it in parameter.choices),
            by_schedule={key: self.value(name, it) for key, it in parameter.by_schedule.items()},
        )


def masked_job(spec: JobSpec) -> JobSpec:
    """Return the definition as users see it who cannot edit it; the same object if that is equal."""
    known = credentials_in_job(spec)
    if not known and not spec.parameters and not spec.description:
        return spec
    mask = DefinitionMask(known)
    shown = replace(
        spec,
        description=mask.description(spec.description),
        parameters=tuple(map(mask.parameter, spec.parameters)),
    )
    if known:
        container = spec.container
        shown = replace(
            shown,
            script=mask.command(spec.script),
            environment=mask.variables(spec.environment),
            container=replace(
                container,
                command=mask.arguments(container.command),
                args=mask.arguments(container.args),
            ),
            for_each=replace(
                spec.for_each, items=tuple(mask.value("", it) for it in spec.for_each.items)
            ),
            origin=replace(spec.origin, line=mask.command(spec.origin.line)),
            fail_on_text=tuple(map(mask.text, spec.fail_on_text)),
            warn_on_text=tuple(map(mask.text, spec.warn_on_text)),
        )
    if shown == spec:
        return spec
    # With the digests of the fields, a password could be guessed offline.
    return replace(shown, origin=replace(shown.origin, imported={}))


def masked_field_errors(fields: Mapping[str, object], stored: JobSpec | None) -> list[FieldError]:
    """Return an error for each field that is a masked copy, unless the job has that text already."""
    masked = [it for it in _MASKED_FIELDS if MASKED in str(fields.get(it))]
    new = (it for it in masked if stored is None or MASKED not in str(getattr(stored, it)))
    return [FieldError(it, MASKED_ERROR) for it in new]


def masked_value_errors(values: Mapping[str, str]) -> list[FieldError]:
    """Return an error for each of a run's values that is a masked copy."""
    return [FieldError(f"parameters.{it}", MASKED_ERROR) for it in values if MASKED in values[it]]
