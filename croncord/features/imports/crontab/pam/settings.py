"""PAM settings of cron jobs, and how imported jobs apply and record them.

They are recorded in `origin.imported` under keys that start with `pam.`, and only where PAM set
something.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from dataclasses import replace as replace_fields
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobSpec
from croncord.features.imports.crontab import Entry
from croncord.features.imports.crontab.origin import origin_of

NOT_CONSIDERED: Final = (
    "/etc/environment, the locale, limits.conf and expired accounts were not considered. To import "
    "what cron gets from them through PAM, run `croncord import cron --all` on the crontab's host"
)
_NICE: Final = "pam.nice"
_OPEN_FILES: Final = "pam.open_files"
_PAUSED: Final = "pam.paused"
_VARIABLE: Final = "pam.variable."


@dataclass(frozen=True, kw_only=True)
class PamSettings:
    """PAM settings for one user's cron jobs. The defaults mean that nothing is known."""

    environment: Mapping[str, str] = field(default_factory=dict)
    credentials: tuple[str, ...] = ()
    """Names of variables that are left out because their values look like credentials."""
    open_files: int | None = None
    nice: int = 0
    is_complete: bool = False
    """Whether all files with variables and limits were read."""
    expiry: str | None = None
    """Why cron rejects the account: empty if it does not, None if that is unknown."""
    notes: tuple[str, ...] = ()

    def for_job(self, entry: Entry, job: JobSpec | None = None) -> "PamSettings":
        """Return a copy without the variables that the crontab or the existing job provides."""
        own = {*entry.environment}
        if job is not None:
            own |= {*job.secrets, *(parameter.name for parameter in job.parameters)}
        return replace_fields(
            self,
            environment={name: it for name, it in self.environment.items() if name not in own},
            credentials=tuple(name for name in self.credentials if name not in own),
        )

    def after_edits(self, spec: JobSpec) -> "PamSettings":
        """Return a copy with a note in place of the settings that edits keep out of `spec`."""
        environment = {k: v for k, v in self.environment.items() if spec.environment.get(k) == v}
        applied = replace_fields(
            self,
            environment=environment,
            open_files=self.open_files if self.open_files == spec.limits.open_files else None,
            nice=self.nice if self.nice == spec.nice else 0,
        )
        lost = ", ".join(it for it in self.names() if it not in applied.names())
        note = f"not imported, because the job was edited in CronCord: {lost}"
        return replace_fields(applied, notes=(note, *self.notes)) if lost else self

    def names(self) -> list[str]:
        """Return the names of the variables, and the limits with their values."""
        return [
            *sorted(self.environment),
            *([f"limits.open_files = {self.open_files}"] if self.open_files else ()),
            *([f"nice = {self.nice}"] if self.nice else ()),
        ]

    def describe(self) -> list[str]:
        """Describe what is imported and what differs. Never includes values of variables."""
        imported = self.names()
        withheld = [
            f"{name} is not imported, because it looks like a credential; "
            f"store it with `croncord secret set {name}` and add it to the job's `secrets`"
            for name in self.credentials
        ]
        return [*([f"imported {', '.join(imported)}"] if imported else ()), *withheld, *self.notes]


def with_pam(spec: JobSpec, entry: Entry, pam: PamSettings, job: JobSpec | None = None) -> JobSpec:
    """Add the PAM settings to a job definition from a crontab line.

    If they are unknown, those from the previous import of the existing `job` are kept.
    """
    previous = job.origin.imported if job else {}
    if job is not None and not pam.is_complete:
        pam = replace_fields(
            pam,
            environment={**copied_variables(job), **pam.environment},
            open_files=pam.open_files or _number(previous, _OPEN_FILES),
            nice=pam.nice or _number(previous, _NICE) or 0,
        )
    pam = pam.for_job(entry, job)
    is_expired = _PAUSED in previous if pam.expiry is None else bool(pam.expiry)
    spec = replace(
        spec,
        environment={**spec.environment, **pam.environment},
        limits=replace(spec.limits, open_files=pam.open_files),
        nice=pam.nice,
        paused=spec.paused or is_expired,
    )
    origin = origin_of(spec, spec.origin.crontab, entry)
    numbers = {_OPEN_FILES: pam.open_files, _NICE: pam.nice, _PAUSED: int(is_expired)}
    imported = {
        **origin.imported,
        **{key: str(number) for key, number in numbers.items() if number},
        **dict.fromkeys(map(_key, pam.environment), "1"),
    }
    if job is not None and not pam.is_complete and _has_edited_variables(job):
        imported["environment"] = previous["environment"]  # the edit must not pass as imported
    return replace(spec, origin=replace(origin, imported=imported))


def with_limits(spec: JobSpec, wanted: JobSpec, job: JobSpec) -> tuple[JobSpec, list[str]]:
    """Return `spec` with the wanted limits, and the names of those that stay as edited in `job`."""
    previous = job.origin.imported
    kept = []
    if job.nice == (_number(previous, _NICE) or 0):
        spec = replace(spec, nice=wanted.nice)
    elif wanted.nice not in {0, job.nice}:
        kept.append("nice")
    if job.limits.open_files == _number(previous, _OPEN_FILES):
        spec = replace(spec, limits=replace(spec.limits, open_files=wanted.limits.open_files))
    elif wanted.limits.open_files not in {None, job.limits.open_files}:
        kept.append("limits.open_files")
    return spec, kept


def adds_only_records(spec: JobSpec, job: JobSpec) -> bool:
    """Whether `spec` differs from `job` only by recording PAM's variables and limits."""
    old = job.origin.imported
    new = spec.origin.imported
    changed = {key for key in {*old, *new} if old.get(key) != new.get(key)}
    records = {key for key in changed if key.startswith("pam.") and key != _PAUSED}
    same = replace(spec, script=job.script, origin=replace(spec.origin, imported=old)) == job
    return same and bool(records) and changed <= {*records, "environment"}


def copied_variables(job: JobSpec) -> dict[str, str]:
    """Return the variables that the job has from PAM, with their current values in the job."""
    return {name: it for name, it in job.environment.items() if _key(name) in job.origin.imported}


def _has_edited_variables(job: JobSpec) -> bool:
    imported = job.origin.imported
    from_pam = any(key.startswith(_VARIABLE) for key in imported)
    return from_pam and imported.get("environment") not in {None, digest_of(job.environment)}


def _key(variable: str) -> str:
    return _VARIABLE + digest_of(variable)


def _number(imported: Mapping[str, str], key: str) -> int | None:
    try:
        return int(imported[key])
    except (KeyError, ValueError):
        return None
