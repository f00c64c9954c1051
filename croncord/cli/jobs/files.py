"""Job files in TOML, JSON or YAML.

A file has a `jobs` list (`[[jobs]]` in TOML), or the fields of a single job at the top level. A
job's script is inline (`script`) or in a file (`script_file`), relative to the job file.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from croncord.cli.jobs.options import read_script
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, CronCordError, FieldError, Invalid
from croncord.jobfiles.formats import jobs_in, parse
from croncord.text.files import pasted_text_hint, read_text

_KINDS: Final = {".toml": "TOML", ".json": "JSON", ".yaml": "YAML", ".yml": "YAML"}


class JobFiles(NamedTuple):
    """The jobs read from a file or directory."""

    jobs: Sequence[JobSpec]
    left_out: Sequence[Path] = ()
    """Directory entries that are neither job files nor their scripts."""


def read_jobs(path: Path) -> JobFiles:
    """Read the jobs in a file, or in all job files of a directory.

    Raises ConfigError for an unreadable file, and Invalid with all invalid fields of all jobs.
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
    """Whether the file name has the suffix of a job file, as opposed to a script."""
    return Path(name).suffix.lower() in _KINDS


def names_left_out(left_out: Iterable[Path]) -> dict[str, Path]:
    """Return the jobs defined in files that were skipped for their suffix or location.

    Raises ConfigError if a skipped top-level file looks like a job file but cannot be parsed.
    """
    found: dict[str, Path] = {}
    for path in left_out:
        for file in filter(Path.is_file, (path, *path.rglob("*"))):
            found |= dict.fromkeys(_names_in(file, must_parse=file == path), file)
    return found


def _names_in(file: Path, *, must_parse: bool) -> Iterator[str]:
    endings = [ending.lower().rstrip("~#") for ending in file.suffixes]
    kinds = {_KINDS[ending] for ending in endings if ending in _KINDS}
    for kind in kinds or {"TOML", "JSON"}:
        try:
            text = read_text(file)
            value = _parsed(text, file, kind) if "script" in text else None  # every job has one
        except CronCordError as error:
            if kinds and must_parse:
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
            f"{file} is not valid {kind}: {e}", hint=pasted_text_hint(text, str(e))
        ) from e


def _read(fields: Mapping[str, Any], file: Path) -> JobSpec:
    fields = dict(fields)
    if "script_file" in fields:
        script_file = fields.pop("script_file")
        if "script" in fields:
            message = "cannot be combined with script; use only one of them"
            raise Invalid([FieldError("script_file", message)])
        fields["script"] = read_script(str(file.parent / str(script_file)))
    return read_job(fields)
