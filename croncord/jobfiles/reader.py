"""The reader of job files: definitions with their locations, and all errors with file and line.

It does no I/O of its own, compiles no patterns, and leaves limits on memory to its caller.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, NoReturn, Protocol

import msgspec
from msgspec.structs import replace

from croncord.domain.jobs.container_rules import EMPTY_SCRIPT_HINT, has_command, has_image
from croncord.domain.jobs.validation import composed, read_job_without_patterns
from croncord.domain.model import SCRIPT_BYTES_MAX, JobSpec
from croncord.errors import ConfigError, Invalid
from croncord.jobfiles.formats import CODE_FIELDS, format_of, jobs_in, parse_documents
from croncord.jobfiles.lines import Lines
from croncord.operations.job_plans import DesiredJobs, Location, Plan, PlanError
from croncord.text.files import decode_text, normalize_newlines, pasted_text_hint
from croncord.text.script_text import normalize_script

ERRORS_MAX: Final = 1000

_VALUE_SIZE: Final = 16
"""What each value counts toward the size limit, in addition to its text."""
_DATA_FILE_BYTES: Final = 4 * SCRIPT_BYTES_MAX + 2
"""A larger file is no script, even in UTF-16 with CRLF. If it has no job, reading stops."""
_PATH_MAX: Final = 4096
_MESSAGE_MAX: Final = 2000
_LINE: Final = re.compile(r"^line (\d+):? |\(at line (\d+), column \d+\)$|: line (\d+) column \d+ ")
_CODE_FIELD: Final = re.compile(rf"\b(?:{'|'.join(CODE_FIELDS)})\b")
_DEFINES_CODE: Final = re.compile(rb"\bscript(?:_file)?[\"']?[ \t]*[=:]")
_CONTENT_LINE: Final = re.compile(r"^[ \t]*(?!---[ \t]*$)[^\s#]", re.MULTILINE)
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_LFS_POINTER: Final = "version https://git-lfs.github.com/spec/"
_CONFLICT_MARKERS: Final = ("\n<<<<<<< ", "\n=======\n", "\n>>>>>>> ")


class FileError(Exception):
    """A file cannot be used. The message continues a sentence that begins with its name."""

    def __init__(self, message: str, *, line: int = 0, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.line = line
        self.hint = hint


@dataclass(frozen=True)
class Definition:
    """A valid job in a file. The patterns of its parameters are not checked yet."""

    spec: JobSpec
    renamed_from: str
    file: str
    lines: Lines
    created_at: str = ""
    """Marks an exported job."""

    @property
    def location(self) -> Location:
        return Location(file=self.file, line=self.lines.line)

    @property
    def fields(self) -> dict[str, Any]:
        """The job as an entry of `DesiredJobs.jobs`."""
        fields = msgspec.json.decode(msgspec.json.encode(self.spec))
        for name in ("paused", "autonomous"):  # omitting these is not the same as false
            if name in self.lines.keys:
                fields[name] = getattr(self.spec, name)
        return with_history(fields, self.renamed_from, self.created_at)


def with_history(fields: dict[str, Any], renamed_from: str, created_at: str) -> dict[str, Any]:
    """Add what a file says about a job's past. A plan reads it, and does not store it."""
    history = {"renamed_from": renamed_from, "created_at": created_at}
    return fields | {name: value for name, value in history.items() if value}


class FileSummary(NamedTuple):
    """All that the reading of other files depends on in a file of valid jobs."""

    names: tuple[str, ...]
    scripts: tuple[str, ...]
    size: int


@dataclass(frozen=True)
class JobFiles:
    """The contents of job files. If there are errors, jobs are missing: apply none of them."""

    definitions: list[Definition] = field(default_factory=list)
    errors: list[PlanError] = field(default_factory=list)
    scripts: set[str] = field(default_factory=set)
    """The paths that `script_file` fields refer to."""
    has_path: bool = True
    """False if the only error is a missing path. In git, a directory ends with its last file."""
    strays: list[str] = field(default_factory=list)
    """The files that have errors and do not look like job files."""
    summaries: dict[str, FileSummary] = field(default_factory=dict)
    """Of the files that look like job files, including the known ones."""

    def desired(self) -> DesiredJobs:
        return DesiredJobs(
            jobs=tuple(it.fields for it in self.definitions),
            locations=tuple(it.location for it in self.definitions),
        )

    def located(self, plan: Plan) -> Plan:
        return located(plan, {it.spec.name: it for it in self.definitions})


class _JobInFile(Protocol):
    @property
    def file(self) -> str: ...

    @property
    def lines(self) -> Lines: ...


def located(plan: Plan, jobs: Mapping[str, _JobInFile]) -> Plan:
    """Move each error of a plan from the first line of its job to the line of its field."""
    by_name = {composed(name): it for name, it in jobs.items()}
    errors = []
    for error in plan.errors:
        if job := by_name.get(composed(error.job)):
            errors.append(replace(error, file=job.file, line=job.lines.of(error.field)))
        else:
            errors.append(error)
    return replace(plan, errors=errors)


def read_files(
    files: Sequence[str],
    read: Callable[[str], bytes],
    script_path: Callable[[str, str], str],
    *,
    size_max: int,
    skips_commented_out: bool,
    known: Mapping[str, FileSummary] | None = None,
) -> JobFiles:
    """Read the jobs in `files`.

    `script_path` takes a job file and its `script_file`, and returns a path for `read`. Both raise
    FileError. `size_max` limits all jobs together, counting each use of a script or YAML alias.

    Files in `known` are not read, so their definitions are missing. If there are errors then, read
    again without `known` to get the right ones.
    """
    reader, known = _Reader(read, script_path, size_max), known or {}
    for file in files:
        if file in known:
            reader.add_known(file, known[file])
    unknown = [it for it in files if it not in known]
    return reader.read(unknown, skips_commented_out=skips_commented_out)


def read_each(
    file: str, data: bytes, script_file_error: FileError, *, size_max: int
) -> tuple[int, Iterator[Definition | list[PlanError]]]:
    """Return the number of jobs in a file that has no script files, and each job or its errors.

    Raises FileError if the file cannot be parsed. The iterator validates the jobs.
    """

    def refuse(*_paths: str) -> NoReturn:
        raise script_file_error

    entries = list(_entries(file, data))
    return len(entries), map(_Reader(refuse, refuse, size_max).read_entry, entries)


def file_error(file: str, error: FileError, *, job: str = "", field: str = "") -> PlanError:
    return PlanError(
        job=_encodable(job),
        file=_encodable(file),
        line=error.line,
        field=_encodable(field),
        message=_encodable(error.message[:_MESSAGE_MAX]),
        hint=_encodable(error.hint),
        status=Invalid.status,
    )


class _Entry(NamedTuple):
    file: str
    fields: Mapping[str, Any]
    lines: Lines

    @property
    def name(self) -> str:
        name = self.fields.get("name")
        return name[:128] if isinstance(name, str) else ""

    @property
    def looks_like_job(self) -> bool:
        return "name" in self.fields and not CODE_FIELDS.isdisjoint(self.fields)


class _Reader:
    def __init__(
        self, read: Callable[[str], bytes], script_path: Callable[[str, str], str], size_max: int
    ) -> None:
        self._read = read
        self._script_path = script_path
        self._size_max = size_max
        self._size = 0
        self._scripts: dict[str, str | FileError] = {}
        self._by_name: dict[str, _Entry] = {}
        self._result = JobFiles()
        self._damaged: set[str] = set()
        """The files that cannot be parsed, but probably define jobs."""
        self._scripts_of_file: set[str] = set()

    def add_known(self, file: str, summary: FileSummary) -> None:
        self._result.summaries[file] = summary
        self._result.scripts.update(summary.scripts)
        self._size += summary.size
        self._by_name.update(dict.fromkeys(summary.names, _Entry(file, {}, Lines(1))))

    def read(self, files: Sequence[str], *, skips_commented_out: bool) -> JobFiles:
        doubtful: dict[str, list[_Entry] | FileError] = {}
        for file in files:
            size, content = self._parse(file, skips_commented_out=skips_commented_out)
            if isinstance(content, list) and any(it.looks_like_job for it in content):
                if not self._add_job_file(file, content):
                    return self._result
            elif content and size > _DATA_FILE_BYTES:
                self._add_file(file, content)
                return self._result
            else:
                doubtful[file] = content
        # Only now is it known which JSON and YAML files are scripts.
        for file, content in doubtful.items():
            if file not in self._result.scripts and not self._add_file(file, content):
                return self._result
        self._result.errors.sort(key=lambda it: (it.file, it.line))
        return self._result

    def _parse(
        self, file: str, *, skips_commented_out: bool
    ) -> tuple[int, list[_Entry] | FileError]:
        """Return the size and the contents of a file."""
        data = b""
        try:
            data = self._read(file)
            if skips_commented_out and _is_commented_out(_text(data)):
                return len(data), []
            return len(data), list(_entries(file, data))
        except FileError as error:
            if _DEFINES_CODE.search(data):
                self._damaged.add(file)
            # The traceback of the original holds all of the parsed data.
            return len(data), FileError(error.message, line=error.line, hint=error.hint)

    def read_entry(self, entry: _Entry) -> Definition | list[PlanError]:
        self._result = JobFiles()
        self._add(entry)
        return self._result.errors or self._result.definitions[0]

    def _add_job_file(self, file: str, entries: Sequence[_Entry]) -> bool:
        size_before = self._size
        self._scripts_of_file = set()
        if not all(map(self._add, entries)):
            return False
        self._result.summaries[file] = FileSummary(
            names=tuple(composed(it.name) for it in entries),
            scripts=tuple(sorted(self._scripts_of_file)),
            size=self._size - size_before,
        )
        return True

    def _add_file(self, file: str, content: list[_Entry] | FileError) -> bool:
        """Record the errors of a file that has no job."""
        if content and file not in self._damaged:
            self._result.strays.append(_encodable(file))
        if isinstance(content, FileError):
            self._result.errors.append(file_error(file, content))
            return True
        return all(map(self._add, content))

    def _add(self, entry: _Entry) -> bool:
        """Record a job or its errors. Returns False if a limit ends the reading."""
        errors = len(self._result.errors)
        if errors >= ERRORS_MAX:
            self._reject(entry, "", f"reading stopped here, after {errors:,} errors")
            return False
        fields = self._with_script(entry)
        self._size += sum(
            _VALUE_SIZE + (len(it) if isinstance(it, str) else 0) for it in _values(fields)
        )
        if self._size > self._size_max:
            message = f"the jobs are larger than {self._size_max // 2**20:,} MiB in total, counting each use of a script file or YAML alias"
            self._reject(entry, "", message, "Install large scripts on the nodes instead.")
            return False
        for name, value in fields.items():
            if any(map(_is_unencodable, _values([name, value]))):
                message = "has an escape sequence from \\ud800 to \\udfff, which is not a character"
                self._reject(entry, name[:64], message, "Write the character itself.")
                return True
        renamed_from = fields.pop("renamed_from", "")
        if not isinstance(renamed_from, str):
            self._reject(entry, "renamed_from", "must be the previous name of the job, as text")
        first = self._by_name.setdefault(composed(entry.name), entry)
        if entry.name and first is not entry:
            message = f"is defined twice; the other job is at {first.file}:{first.lines.of('name')}"
            self._reject(entry, "name", message, "Rename or remove one of them.")
        try:
            spec = read_job_without_patterns(fields)
        except Invalid as invalid:
            for error in invalid.errors:
                self._reject(entry, error.field, error.message)
            return True
        if len(self._result.errors) == errors:
            created_at = str(fields.get("created_at") or "")
            self._result.definitions.append(
                Definition(spec, renamed_from, _encodable(entry.file), entry.lines, created_at)
            )
        return True

    def _reject(self, entry: _Entry, field: str, message: str, hint: str = "") -> None:
        error = FileError(message, line=entry.lines.of(field), hint=hint)
        self._result.errors.append(file_error(entry.file, error, job=entry.name, field=field))

    def _with_script(self, entry: _Entry) -> dict[str, Any]:
        """Replace `script_file`. After an error, a placeholder lets the other fields be checked."""
        fields = dict(entry.fields)
        if "script_file" not in fields:
            return fields
        value = fields.pop("script_file")
        path = "" if value is None or isinstance(value, list | dict) else str(value)
        if "script" in fields:
            self._reject(
                entry, "script_file", "cannot be combined with script; use only one of them"
            )
        elif not 0 < len(path) <= _PATH_MAX or "\0" in path or _is_unencodable(path):
            self._reject(entry, "script_file", "must be the path of a file, such as backup.sh")
        elif isinstance(script := self._script(entry.file, path), FileError):
            place = f"{path}, line {script.line}," if script.line else path
            self._reject(entry, "script_file", f"{place} {script.message}", script.hint)
        elif not script and has_image(fields) and not has_command(fields):
            self._reject(entry, "script_file", f"{path} is empty; {EMPTY_SCRIPT_HINT}")
        else:
            fields["script"] = script
        entry.lines.add_key("script", Lines(entry.lines.of("script_file")))
        return {"script": ":"} | fields

    def _script(self, file: str, script_file: str) -> str | FileError:
        try:
            path = self._script_path(file, script_file)
        except FileError as error:
            return error
        self._scripts_of_file.add(path)
        if path not in self._scripts:
            self._result.scripts.add(path)
            try:
                self._scripts[path] = normalize_script(_text(self._read(path)))
            except FileError as error:
                self._scripts[path] = error
        return self._scripts[path]


def _entries(file: str, data: bytes) -> Iterator[_Entry]:
    text = normalize_newlines(_text(data))
    kind = format_of(file) or "TOML"
    if len(text) > SCRIPT_BYTES_MAX and not _CODE_FIELD.search(text):
        raise FileError("defines no jobs", hint="Keep data files apart from the job files.")
    try:
        documents = [it for it in parse_documents(text, kind) if it[0] is not None]
    except ConfigError as error:
        raise FileError(error.message, hint=error.hint) from None
    except ValueError as error:
        line, cause = _split_line(str(error))
        if cause.endswith("(at end of document)"):
            line = text.rstrip().count("\n") + 1
        hint = pasted_text_hint(text, f"line {line}") or _syntax_hint(text, line)
        raise FileError(f"is not valid {kind}: {cause}", line=line, hint=hint) from None
    for value, lines in documents or [(None, Lines(1))]:
        try:
            jobs = jobs_in(value, "")
        except ConfigError as error:
            line = next((it.line for key, it in lines.keys.items() if key != "jobs"), lines.line)
            raise FileError(error.message.lstrip(": "), line=line, hint=error.hint) from None
        items = [lines] if jobs and jobs[0] is value else lines.keys.get("jobs", lines).items
        for index, fields in enumerate(jobs):
            yield _Entry(file, fields, items[index] if index < len(items) else lines)


def _is_commented_out(text: str) -> bool:
    # An empty file does not count: a failed generator leaves one, and its jobs would be pruned.
    return "#" in text and not _CONTENT_LINE.search(normalize_newlines(text))


def _syntax_hint(text: str, line: int) -> str:
    written = "".join(text.split("\n")[line - 1 : line])[:_PATH_MAX]
    if re.search(r"script_file.*\\", written):
        return "Write the path with forward slashes."
    if re.search(r'(?:=|":) *(?:0[0-9]|[0-9]+(?::[0-9]|[a-z%]))', written):
        return 'Put times, durations and numbers with a leading zero in quotes, as in "06:30", "2h" or "022".'
    return ""


def _split_line(message: str) -> tuple[int, str]:
    """Return the line that an error names, or 0, and the error without a leading line number."""
    found = _LINE.search(message)
    if not found:
        return 0, message
    return int(found[1] or found[2] or found[3]), message[found.end() :] if found[1] else message


def _text(data: bytes) -> str:
    try:
        text = decode_text(data, "")
    except Invalid as error:
        line, cause = _split_line(error.errors[0].message)
        raise FileError(cause, line=line, hint=error.hint) from None
    if text.startswith(_LFS_POINTER):
        hint = "Store the file in git itself: remove its LFS rule from .gitattributes, and add it again."
        raise FileError("is a Git LFS pointer instead of the file's contents", line=1, hint=hint)
    start, middle, end = _CONFLICT_MARKERS
    before, _, rest = f"\n{normalize_newlines(text)}".partition(start)
    if end in "\n" + rest.partition(middle)[2]:
        hint = "Resolve the conflict, and remove the lines with <<<<<<<, ======= and >>>>>>>."
        raise FileError("has an unresolved merge conflict", line=before.count("\n") + 1, hint=hint)
    return text


def _values(root: object) -> Iterator[object]:
    """Yield a value, and all keys and values inside it."""
    pending = [root]
    while pending:
        yield (value := pending.pop())
        if isinstance(value, dict):
            pending += (*value, *value.values())
        elif isinstance(value, list):
            pending += value


def _is_unencodable(value: object) -> bool:
    return isinstance(value, str) and not value.isascii() and bool(_SURROGATE.search(value))


def _encodable(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()
