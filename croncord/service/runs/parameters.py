"""Validation of a run's input values against the job's parameters, and encryption of secrets."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from croncord.domain.fields import ERRORS_MAX
from croncord.domain.jobs.credentials import masked_value_errors
from croncord.domain.jobs.parameters import as_text, read_value
from croncord.domain.jobs.validation import environment_errors
from croncord.domain.model import JobSpec, Parameter
from croncord.domain.runs.record import PARAMETER_SEAL, GivenSecret
from croncord.errors import FieldError, Invalid, NotReady
from croncord.protocol.ports import Vault
from croncord.service.auth.rbac import Caller
from croncord.service.patterns import PatternChecker


class RunValues(NamedTuple):
    """The values that a run gets in addition to its job's definition."""

    environment: dict[str, str]
    secrets: tuple[GivenSecret, ...] = ()


def named_inputs(values: RunValues, files: Collection[str]) -> list[tuple[str, str | None]]:
    """Return each input with its value, which is None for a secret or a file."""
    private = [*files, *(secret.name for secret in values.secrets)]
    return [*values.environment.items(), *((name, None) for name in private)]


async def run_values(
    spec: JobSpec,
    vault: Vault | None,
    environment: Mapping[str, str],
    parameters: Mapping[str, Any],
    *,
    patterns: PatternChecker,
    caller: Caller,
    kept: Iterable[GivenSecret] = (),
    files: Collection[str] = (),
) -> RunValues:
    """Validate and convert a run's input values. Raises Invalid for each invalid value.

    A parameter can also be passed as a variable. `kept` holds the secret parameters of an earlier
    run, used where no new value is given. `new_run` adds the defaults later. `files` names the
    parameters that have an uploaded file.
    """
    declared = {parameter.name: parameter for parameter in spec.parameters}
    unknown = [name for name in dict.fromkeys((*parameters, *files)) if name not in declared]
    errors = [_undeclared(name, declared) for name in unknown[:ERRORS_MAX]]
    given = dict(environment)
    given |= {name: as_text(value) for name, value in parameters.items() if name in declared}
    secrets = {secret.name: secret for secret in kept if secret.name in declared}
    values: dict[str, str] = {}
    for name, parameter in declared.items():
        try:
            _check_kind(parameter, has_file=name in files, has_text=bool(given.get(name)))
            if name in given and parameter.kind != "file":
                values[name] = _read(parameter, given[name])
            elif _needs_value(parameter) and name not in files and name not in secrets:
                errors.append(FieldError(f"parameters.{name}", "is required"))
        except ValueError as error:
            errors.append(FieldError(f"parameters.{name}", str(error)))
    errors += environment_errors(values, "parameters")
    errors += masked_value_errors(given)
    errors += await patterns.value_errors(
        caller, [(declared[name], value) for name, value in values.items()]
    )
    if errors:
        raise Invalid(errors)
    plain, new_secrets = _encrypt_secrets(values, declared, vault)
    secrets |= new_secrets
    others = {name: value for name, value in environment.items() if name not in declared}
    return RunValues(others | plain, tuple(secrets.values()))


def _check_kind(parameter: Parameter, *, has_file: bool, has_text: bool) -> None:
    """Raise ValueError for a file in place of a value, or a value in place of a file."""
    if has_file and parameter.kind != "file":
        raise ValueError("does not accept a file")
    if has_text and not has_file and parameter.kind == "file":
        raise ValueError("must be an uploaded file")


def _needs_value(parameter: Parameter) -> bool:
    return parameter.required and not parameter.default_value


def _encrypt_secrets(
    values: Mapping[str, str], declared: Mapping[str, Parameter], vault: Vault | None
) -> tuple[dict[str, str], dict[str, GivenSecret]]:
    """Separate the plain values from the secret ones. An empty secret counts as omitted."""
    plain = {}
    secrets = {}
    for name, value in values.items():
        if declared[name].kind != "secret":
            plain[name] = value
        elif value:
            if vault is None:
                raise NotReady(
                    "this node has no encryption key, so it cannot store secret parameters"
                )
            secrets[name] = GivenSecret(name=name, sealed=vault.seal(PARAMETER_SEAL + name, value))
    return plain, secrets


def _undeclared(name: str, declared: Iterable[str]) -> FieldError:
    known = ", ".join(declared)
    message = (
        f"unknown parameter; the job accepts {known}" if known else "the job has no parameters"
    )
    return FieldError(f"parameters.{name[:128]}", message)


def _read(parameter: Parameter, value: object) -> str:
    if not isinstance(value, str):
        raise ValueError("must be a string, a number, true or false")  # noqa: TRY004  # reported like the other invalid values
    return read_value(parameter, value)
