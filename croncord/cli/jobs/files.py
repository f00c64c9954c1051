"""Job files on the local disk. Unlike in a git source, a script may be anywhere."""

import contextlib
import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from croncord.domain.jobs.parameters import compile_error
from croncord.domain.jobs.validation import check_consistency
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, CronCordError, FieldError, Invalid
from croncord.jobfiles.formats import CODE_FIELDS, FORMATS, format_of, jobs_in, parse
from croncord.jobfiles.plan_text import error_subject
from croncord.jobfiles.reader import FileError, JobFiles, file_error, read_files
from croncord.operations.job_plans import PlanError
from croncord.text.files import TEXT_BYTES_MAX, read_bytes, read_text
from croncord.text.os_errors import os_error_text

_SIZE_MAX: Final = 2**30


class LocalFiles(NamedTuple):
    """The contents of a file or directory."""

    files: JobFiles
    left_out: Sequence[Path] = ()
    """Directory entries that are neither job files nor their scripts."""

    @property
    def jobs(self) -> list[JobSpec]:
        return [it.spec for it in self.files.definitions]


def read_jobs(path: Path, *, recursive: bool = False) -> LocalFiles:
    """Like `read_local`, but raises Invalid with all errors."""
    local = read_local(path, recursive=recursive)
    if errors := local.files.errors:
        hints = dict.fromkeys(it.hint for it in errors if it.hint)
        raise Invalid(
            [FieldError(error_subject(it), it.message) for it in errors],
            hint=" ".join([*hints, "Nothing was changed."]),
        )
    return local


def read_local(path: Path, *, recursive: bool) -> LocalFiles:
    """Read the jobs in a file, or in all job files of a directory."""
    try:
        entries = sorted(_entries(path, recursive=recursive)) if path.is_dir() else [path]
    except OSError as error:
        return _unusable(error.filename, f"cannot be read: {os_error_text(error)}")
    names = [str(it) for it in entries if it == path or format_of(it.name)]
    if not names:
        hint = "" if recursive else "To read its subdirectories, add --recursive."
        return _unusable(str(path), "contains no .toml, .json or .yaml file", hint)
    listed = {os.path.realpath(it): str(it) for it in entries}

    def script_path(file: str, script_file: str) -> str:
        script = Path(file).parent / script_file
        if not os.access(script, os.F_OK):
            script = Path(file).parent / script_file.replace("\\", "/")
        return listed.get(os.path.realpath(script), str(script))

    files = read_files(
        names, read_file, script_path, size_max=_SIZE_MAX, skips_commented_out=path.is_dir()
    )
    files.errors.extend(_pattern_errors(files))
    used = {*names, *files.scripts}
    return LocalFiles(files, [it for it in entries if str(it) not in used and it.name[0] != "."])


def read_file(path: str, *, at_most: int = TEXT_BYTES_MAX) -> bytes:
    try:
        return read_bytes(path, at_most=at_most)
    except Invalid as error:
        raise FileError(error.errors[0].message) from None


def _entries(directory: Path, *, recursive: bool) -> Iterator[Path]:
    for entry in directory.iterdir():
        if recursive and entry.is_dir() and not entry.is_symlink():
            yield from () if entry.name[0] == "." else _entries(entry, recursive=True)
        else:
            yield entry


def _unusable(path: str, message: str, hint: str = "") -> LocalFiles:
    return LocalFiles(JobFiles(errors=[file_error(path, FileError(message, hint=hint))]))


def _pattern_errors(files: JobFiles) -> Iterator[PlanError]:
    for job in (it for it in files.definitions if it.spec.parameters):
        try:
            check_consistency(job.spec, compile_error)
        except Invalid as invalid:
            for it in invalid.errors:
                error = FileError(it.message, line=job.lines.of(it.field))
                yield file_error(job.file, error, job=job.spec.name, field=it.field)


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
    kinds = {FORMATS[ending] for ending in endings if ending in FORMATS}
    for kind in kinds or {"TOML", "JSON"}:
        try:
            text = read_text(file)
            value = _parsed(text, file, kind) if any(it in text for it in CODE_FIELDS) else None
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
        raise ConfigError(f"{file} is not valid {kind}: {e}") from e
