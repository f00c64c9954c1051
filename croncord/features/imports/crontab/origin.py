"""Matching of imported jobs to their crontab lines, and updates on re-import. Pure.

A job records its crontab, its line and a digest of each imported field. A line that moved or has a
new schedule therefore still finds its job, and edits made in the cluster are preserved. Jobs
imported by release 0.1.0 record their origin only in the description.
"""

import shlex
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from croncord.domain.jobs.container_rules import with_placeholder_script
from croncord.domain.jobs.imported_lines import DESCRIBED, LINE_MAX, digest_of
from croncord.domain.jobs.validation import READ_ONLY, read_job_without_patterns
from croncord.domain.model import JobSpec, Origin, script_sha256
from croncord.domain.source_model import managed_message
from croncord.features.imports.crontab import Cron, Entry, Line, read_crontab
from croncord.features.imports.crontab.names import quoted_words, says_nothing, stem_of

UNNAMED: Final = "crontab"
"""Name of a crontab read from a pipe; also its `place` if no user is given."""
_IMPORTED_FIELDS: Final = (
    *("description", "schedule", "timezone", "script", "user", "environment", "overlap", "misfire"),
    *("target", "working_directory", "jitter_seconds", "paused"),
)
"""The fields that an import sets."""
_OVERWRITTEN_BY_0_1: Final = frozenset(
    {"description", "schedule", "timezone", "script", "user", "environment"}
)
"""The fields that release 0.1.0 overwrote on every import, even if they were edited."""
_AS_0_1: Final = JobSpec(name="", script="", overlap="allow")
"""The values that release 0.1.0 left in the other fields."""
CODE_FIELDS: Final = (
    *("script", "environment", "parameters", "working_directory", "container", "umask"),
)
"""An editor of one of these fields can act as the job's user."""
_DEFAULTS: Final = JobSpec(name="", script="")


@dataclass(frozen=True)
class Crontab:
    """A crontab's text and metadata."""

    path: str
    text: str
    system: bool
    """Whether it has a user column."""
    user: str
    """The owner, if given explicitly or implied by the file's location."""
    cron: Cron
    place: str
    """Identifies it among the crontabs of its host."""
    is_installed: bool = False
    """Whether it was read from a location where this host's cron reads it."""


@dataclass(frozen=True)
class ImportOrigin:
    """The host and job name prefix of an import."""

    machine: str
    """Empty if not specified."""
    prefix: str = ""
    """Job name prefix. An import with a different prefix creates separate jobs."""

    @property
    def ending(self) -> str:
        """The common suffix of its crontabs' names."""
        machine = f" on {self.machine}" if self.machine else ""
        return machine + (f", prefix {self.prefix}" if self.prefix else "")

    def name(self, crontab: Crontab) -> str:
        """Return the name under which jobs record `crontab` as their origin."""
        return crontab.place + self.ending


@dataclass(frozen=True)
class ExistingJob:
    """An existing job that was imported from a crontab."""

    job: Mapping[str, Any]
    """As the API lists it."""
    entry: Entry | None
    """Its parsed crontab line; None if the line can no longer be parsed."""

    @property
    def name(self) -> str:
        return str(self.job["name"])

    @property
    def remembers(self) -> bool:
        """Whether the job records its crontab in `origin`."""
        return bool(_origin(self.job).get("crontab"))

    def definition(self) -> JobSpec:
        """Return the job's definition, with the digest of its script."""
        fields = {name: value for name, value in self.job.items() if name not in READ_ONLY}
        spec = read_job_without_patterns(with_placeholder_script(fields))
        return replace(spec, script=self.job["script_sha256"])


def origin_of(spec: JobSpec, source: str, line: Line) -> Origin:
    """Return the origin record for a job imported from the crontab `source`."""
    text = "" if not isinstance(line, Entry) else line.text.strip()[:LINE_MAX]
    return Origin(crontab=source, line=text, imported=field_digests(spec, _IMPORTED_FIELDS))


def field_digests(spec: JobSpec, fields: Iterable[str]) -> dict[str, str]:
    listed = _listed(spec)
    return {name: digest_of(getattr(listed, name)) for name in fields}


def _listed(spec: JobSpec) -> JobSpec:
    """Return `spec` as job lists show it, with the script replaced by its digest."""
    return replace(spec, script=script_sha256(spec.script))


def _origin(job: Mapping[str, Any]) -> Mapping[str, Any]:
    return job.get("origin") or {}  # responses omit an empty one


def is_imported(job: Mapping[str, Any]) -> bool:
    """Check whether a job was imported; release 0.1.0 records that only in the description."""
    origin = _origin(job)
    has_origin = origin.get("crontab") or origin.get("line")
    return bool(has_origin) or str(job["description"]).startswith("From ")


def may_come_from(spec: JobSpec, source: str) -> bool:
    """Check whether `JobsOfCrontabs` can attribute a job to the crontab `source`."""
    if spec.origin.crontab:
        return spec.origin.crontab == source
    return DESCRIBED.fullmatch(spec.description) is not None


def imported_from(spec: JobSpec) -> tuple[str, str] | None:
    """Return the crontab, without any job name prefix, and the line that a job was imported from."""
    if spec.origin.crontab:
        return spec.origin.crontab.partition(", prefix ")[0], spec.origin.line
    found = DESCRIBED.fullmatch(spec.description)
    return (found["file"], found["line"]) if found else None


class JobsOfCrontabs:
    """A cluster's jobs, indexed by source crontab."""

    def __init__(self, jobs: Iterable[Mapping[str, Any]], home: ImportOrigin) -> None:
        """`home` describes the crontabs being imported."""
        self._home = home
        self._by_source: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
        self._of_0_1: dict[Path, list[tuple[Mapping[str, Any], str]]] = defaultdict(list)
        for job in jobs:
            if source := _origin(job).get("crontab"):
                self._by_source[source].append(job)
            elif m := DESCRIBED.fullmatch(job["description"]):
                self._of_0_1[Path(m["file"]).absolute()].append((job, m["line"]))

    def of(self, crontab: Crontab) -> list[ExistingJob]:
        """Return the jobs that were, or may have been, imported from `crontab`."""
        jobs = [
            (job, _origin(job)["line"]) for job in self._by_source.get(self._home.name(crontab), ())
        ]
        beginning = self._home.prefix + stem_of(crontab.path)
        jobs += [
            (job, line)
            for job, line in self._of_0_1.get(Path(crontab.path).absolute(), ())
            if job["name"].startswith(beginning)
            and (crontab.system or job["user"] in {"", crontab.user})
            and job["target"]["nodes"] in ([], [self._home.machine])
        ]
        return [ExistingJob(job, _entry(line, crontab)) for job, line in jobs]

    def of_lost_files(self, folders: Iterable[str], crontabs: Iterable[Crontab]) -> list[str]:
        """Return the names of jobs whose crontab no longer exists in `folders`."""
        present = {self._home.name(crontab) for crontab in crontabs}
        beginnings = tuple(folders)
        end = self._home.ending
        return [
            str(job["name"])
            for source, jobs in self._by_source.items()
            if source not in present and source.startswith(beginnings) and source.endswith(end)
            for job in jobs
        ]


def _entry(line: str, crontab: Crontab) -> Entry | None:
    for read in read_crontab(line + "\n", system=crontab.system, cron=crontab.cron):
        if isinstance(read, Entry):
            return read
    return None


def _same_line(entry: Entry | None, _: str) -> Hashable:
    return entry and (entry.schedule, entry.user, entry.command, entry.stdin)


def _same_command(entry: Entry | None, _: str) -> Hashable:
    return entry and (entry.user, entry.command, entry.stdin)


def _same_name(_: Entry | None, name: str) -> Hashable:
    return name


def _same_quoted_words(entry: Entry | None, _: str) -> Hashable:
    return entry and quoted_words(entry.command)


def _is_quoted(entry: Entry | None, name: str) -> Hashable:
    return bool(_same_quoted_words(entry, name))


def pairs(
    lines: Iterable[tuple[Entry, str]], known: Sequence[ExistingJob]
) -> Iterator[tuple[Entry, ExistingJob]]:
    """Match lines, each given with its proposed job name, to existing jobs.

    Identical lines match first, then identical commands, then identical names. A job with a name
    like `deploy-bash` matches the lines that had such names: by their words, or else in order.
    """
    for key in (_same_line, _same_command, _same_name, _same_quoted_words, _is_quoted):
        if key is _same_quoted_words:
            known = [it for it in known if says_nothing(it.name) and _is_quoted(it.entry, it.name)]
        jobs: dict[Hashable, list[ExistingJob]] = defaultdict(list)
        for job in reversed(known):
            jobs[key(job.entry, job.name)].append(job)
        left = []
        matched = set()
        for entry, name in lines:
            if same := jobs.get(key(entry, name)):
                matched.add(same[-1].name)
                yield entry, same.pop()
            else:
                left.append((entry, name))
        lines, known = left, [job for job in known if job.name not in matched]


def updated(
    wanted: JobSpec, now: JobSpec, fields: Sequence[str] = _IMPORTED_FIELDS
) -> tuple[JobSpec, list[str]]:
    """Return the job updated from its source, and the edited fields that were preserved.

    If the script is preserved, the result holds its digest instead of its text.
    """
    changed = _edited_fields(now, wanted, fields)
    taken = {name: getattr(wanted, name) for name in fields if name not in changed}
    listed = _listed(wanted)
    kept = [name for name in changed if getattr(now, name) != getattr(listed, name)]
    if "script" in changed and "script" not in kept:
        taken["script"] = wanted.script
    return replace(now, **taken, origin=wanted.origin), kept


def _edited_fields(now: JobSpec, wanted: JobSpec, fields: Sequence[str]) -> list[str]:
    if imported := now.origin.imported:
        digests = {name: digest_of(getattr(now, name)) for name in fields}
        return [name for name in fields if imported.get(name, digests[name]) != digests[name]]
    changed = [name for name in _IMPORTED_FIELDS if getattr(now, name) != getattr(_AS_0_1, name)]
    from_crontab = {
        name for name in ("working_directory", "jitter_seconds") if getattr(wanted, name)
    }
    overwritten = _OVERWRITTEN_BY_0_1 - {"script"} if now.container.image else _OVERWRITTEN_BY_0_1
    return [name for name in changed if name not in overwritten | from_crontab]


def own_code(spec: JobSpec, of_host: JobSpec) -> list[str]:
    """Return the `CODE_FIELDS` in which a job has something that its host's definition lacks."""
    found = []
    for name in CODE_FIELDS:
        value = getattr(spec, name)
        if name == "environment":
            is_own = not value.items() <= of_host.environment.items()
        else:
            is_own = value not in (getattr(of_host, name), getattr(_DEFAULTS, name))
        if is_own:
            found.append(name)
    return found


def import_refusal(now: JobSpec, updated: JobSpec, of_host: JobSpec) -> str:
    """Return why a repeated import must not save `updated`; empty if it may.

    Grants limit a job's user and labels. The import must not take an editor's code past either.
    """
    fields = own_code(updated, of_host)
    if not fields:
        return ""
    edited = f"the job {now.name} has its own {', '.join(fields)}, which this import would"
    name = shlex.quote(now.name)
    review = f"review that with `croncord job show {name}` and `croncord job versions {name}`"
    if updated.user != now.user:
        user = updated.user or "the default user"
        edit = f"croncord job edit {name} --user {shlex.quote(updated.user)}"
        return f"{edited} run as {user}; {review}, then undo the edit or run `{edit}`"
    if not now.target.labels.items() <= updated.target.labels.items():
        return (
            f"{edited} run on other nodes; {review}, then undo the edit or change the job's target"
        )
    return ""


def name_conflict(job: Mapping[str, Any]) -> str:
    """Return why an import cannot use the name of this job."""
    if managed := job.get("managed_by"):
        return managed_message(job["name"], managed["source"], managed["file"])
    source = (job.get("origin") or {}).get("crontab")
    history = f"imported from {source}" if source else "not created by an import"
    return f"a job named {job['name']} already exists and was {history}"


def free_name(
    wanted: str, owner: str, current: Mapping[str, Mapping[str, Any]], taken: set[str]
) -> str:
    """Return `wanted`, with a suffix if it is taken; empty if a non-imported job has it."""
    job = current.get(wanted)
    if job is not None and not is_imported(job):
        return ""
    names = chain([wanted, f"{wanted}-{owner}"], (f"{wanted}-{owner}-{n}" for n in count(2)))
    return next(name for name in names if name not in taken)
