"""Job definitions in files: TOML, JSON or YAML, one job or many, scripts inside or beside them.

    [[jobs]]
    name = "backup"
    schedule = "30 2 * * *"
    script_file = "backup.sh"      # beside this file; or script = '''…'''

A file may also be one job alone, with its fields at the top level.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from croncord.cli.jobs.options import read_script
from croncord.domain.fields import write_fields
from croncord.domain.jobs.validation import READ_ONLY, read_job
from croncord.domain.model import JobSpec, Parameter
from croncord.errors import ConfigError, CronCordError, FieldError, Invalid
from croncord.jobfiles import toml_writer
from croncord.jobfiles.formats import jobs_in, parse
from croncord.text.files import pasted_signs, read_text

_KINDS: Final = {".toml": "TOML", ".json": "JSON", ".yaml": "YAML", ".yml": "YAML"}


class JobFiles(NamedTuple):
    """What a file or a directory holds."""

    jobs: Sequence[JobSpec]
    left_out: Sequence[Path] = ()
    """What else lies in the directory: neither a job file nor the script of a job."""


def read_jobs(path: Path) -> JobFiles:
    """Return the jobs that a file, or every such file of a directory, describes.

    Raises ConfigError for a file that cannot be read, and Invalid naming every wrong field of
    every job.
    """
    files, others = [path], set[Path]()
    if path.is_dir():
        entries = set(path.iterdir())
        files = sorted(entry for entry in entries if entry.suffix.lower() in _KINDS)
        others = {entry for entry in entries.difference(files) if entry.name[0] != "."}
        if not files:
            raise ConfigError(f"{path} contains no .toml, .json or .yaml file")
    jobs: list[JobSpec] = []
    errors: list[FieldError] = []
    for file in files:
        kind = _KINDS.get(file.suffix.lower(), "TOML")
        described = jobs_in(_parsed(read_text(file), file, kind), str(file))
        for number, fields in enumerate(described, start=1):
            others.discard(file.parent / str(fields.get("script_file")))
            try:
                jobs.append(_read(fields, file))
            except Invalid as e:
                label = f"{file.name}, {fields.get('name') or f'job {number}'}"
                errors += [FieldError(f"{label}: {w.field}", w.message) for w in e.errors]
    if errors:
        raise Invalid(errors, hint="Nothing was changed.")
    return JobFiles(jobs, sorted(others))


def is_job_file(name: str) -> bool:
    """Whether a file of that name describes jobs, rather than being a script."""
    return Path(name).suffix.lower() in _KINDS


def names_left_out(left_out: Iterable[Path]) -> dict[str, Path]:
    """Return the jobs that files describe which are not read, for their endings or their place.

    Raises ConfigError when a file beside those that are read cannot tell.
    """
    found: dict[str, Path] = {}
    for path in left_out:
        for file in filter(Path.is_file, (path, *path.rglob("*"))):
            found |= dict.fromkeys(_names_in(file, must_tell=file == path), file)
    return found


def _names_in(file: Path, *, must_tell: bool) -> Iterator[str]:
    endings = [ending.lower().rstrip("~#") for ending in file.suffixes]
    kinds = {_KINDS[ending] for ending in endings if ending in _KINDS}
    for kind in kinds or {"TOML", "JSON"}:
        try:
            text = read_text(file)
            value = _parsed(text, file, kind) if "script" in text else None  # each job has one
        except CronCordError as error:
            if kinds and must_tell:
                message = f"a file in the directory is not being applied and cannot be parsed, so --prune might delete jobs that the file defines: {error.message}"
                raise ConfigError(
                    message, hint="Fix the file, or move it out of the directory."
                ) from None
            continue
        with contextlib.suppress(ConfigError):
            yield from (str(job["name"]) for job in jobs_in(value, str(file)) if "name" in job)


def _parsed(text: str, file: Path, kind: str) -> Any:
    try:
        return parse(text, kind)
    except ValueError as e:
        raise ConfigError(
            f"{file} is not valid {kind}: {e}", hint=pasted_signs(text, str(e))
        ) from e


def _read(fields: Mapping[str, Any], file: Path) -> JobSpec:
    fields = dict(fields)
    if "script_file" in fields:
        beside = fields.pop("script_file")
        if "script" in fields:
            message = "cannot be combined with script; use only one of them"
            raise Invalid([FieldError("script_file", message)])
        fields["script"] = read_script(str(file.parent / str(beside)))
    return read_job(fields)


def job_fields(job: Mapping[str, Any]) -> dict[str, Any]:
    """Return what a person says about a job, without what the cluster adds and without defaults."""
    said = {k: v for k, v in job.items() if k not in READ_ONLY}
    fields: dict[str, Any] = write_fields(read_job(said))
    plain: dict[str, Any] = write_fields(JobSpec(name=job["name"], script=job["script"]))
    kept = {k: _without_defaults(v, plain[k]) for k, v in fields.items() if v != plain[k]}
    if "parameters" in kept:
        usual = write_fields(Parameter(name=""))
        kept["parameters"] = [_without_defaults(it, usual) for it in kept["parameters"]]
    rest = {k: v for k, v in kept.items() if k not in {"schedule", "script"}}
    first = {"name": job["name"], "schedule": job["schedule"]}
    return {**first, **rest, "script": job["script"]}


def _without_defaults(value: Any, default: Any) -> Any:
    if isinstance(value, dict) and default:
        return {k: v for k, v in value.items() if v != default.get(k)}
    return value


def write_jobs(jobs: Sequence[Mapping[str, Any]], *, as_json: bool) -> str:
    """Return the text of a file that describes these jobs."""
    fields = [job_fields(job) for job in jobs]
    if as_json:
        return msgspec.json.format(msgspec.json.encode({"jobs": fields}), indent=2).decode() + "\n"
    return toml_writer.document(fields)
