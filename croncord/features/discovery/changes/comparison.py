"""How a host differs from what it was when a job adopted its entry. Pure; see ../DESIGN.md.

Two lines are similar if one has all the words of the other, apart from options, redirections and
the numbers of releases in paths. Comments, other lines, variables below the line, /etc/environment,
a stopped cron and edits of the job are no changes. Neither is another time zone for an `@reboot`
line or an interval timer. While a file cannot be read, its entries keep their last state.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import Job, JobSpec
from croncord.features.discovery.host.masking import masked
from croncord.features.discovery.messages import TRANSLATED, Entry, Inventory
from croncord.features.imports.crontab.pam.settings import copied_variables
from croncord.features.imports.systemd.service_job import starts_service
from croncord.schedule.zones import UTC_NAMES
from croncord.state.adoptions.table import AdoptedEntry, Adoption, Baseline, Missing

_ZONE: Final = "the time zone"
_CRONS_DEFAULTS: Final = frozenset({"SHELL", "PATH"})
NOT_COPIED: Final = frozenset(
    {_ZONE, "CRON_TZ", "RANDOM_DELAY", "LOGNAME", "USER"}
    | {"MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING"}
)
"""The settings that the variables of an imported job may lack."""
_SIMILAR_MAX: Final = 50
"""Among more lines that resemble each other, another one means nothing."""
_SHOWN_MAX: Final = 5
_NOT_OPERANDS: Final = re.compile(
    r"""\s\#.*                                 # a comment
    | (?:(?<!\S)\d)?>>?(?:&\S|\s*+[^\s;&|]++)  # a redirection
    | (?<!\S)-[\w-]*+(?:[=\s]\d++(?!\S)|=)?    # an option, with its value if that is a number
    | (?<!\S)(?:/usr(?:/local)?)?/s?bin/
    | [;&|()'"]
    """,
    re.VERBOSE,
)
_RELEASE: Final = re.compile(
    r"(?<=[^/]/)(?:v?\d[\d._TZ-]*+|[0-9a-f]{7,40})(?=/|$)|(?<=[-_])v?\d++(?:\.\d++)+"
)
_GAP_PLACE: Final = re.compile(
    r"(?:cannot read |cannot write to )?(/.*?|\S+\.timer)(?:: | is listed only )"
)
_GAP_OF_USERS: Final = re.compile(r"cannot read (?:\w+ user timers of|the timers of users)")


class Change(NamedTuple):
    text: str
    """It is replicated, so it quotes no command and no value."""
    key: str
    """Differs for each further change."""


class Comparison(NamedTuple):
    """An adopted entry, compared with its host."""

    baseline: Baseline
    """To be stored. What was unknown is filled in."""
    changes: list[Change]
    marked: Entry | None
    gained: list[Entry]
    """The new similar lines that cron runs."""

    @property
    def open(self) -> list[Change]:
        kept = set(self.baseline.kept)
        return [it for it in self.changes if it.key not in kept]

    @property
    def is_gone(self) -> bool:
        """Whether an update would have no entry to follow."""
        return self.marked is None and not self.gained

    @property
    def replacing(self) -> list[Entry]:
        """The gained lines, except those that a user has accepted beside the entry."""
        return [it for it in self.gained if not self.marked or it.id not in self.baseline.kept]


def what_is_missing(found: Comparison, *, lacks_all: bool) -> Missing:
    """`lacks_all`: the node has several adopted entries, and its host has no marker of any."""
    if not found.is_gone:
        return ""
    return "all" if lacks_all else "entry"


def alert_text(adoption: Adoption, job: Job, found: Comparison, *, lacks_all: bool = False) -> str:
    """Describe the changes that no user has responded to; empty if there are none."""
    if job.spec.paused or not found.open:
        return ""
    if found.is_gone and lacks_all:
        return (
            f"the host {adoption.node} has none of its adopted entries, as after a replacement. "
            "Their jobs stay scheduled. Restore its crontabs and timers with CronCord's markers, or "
            f"pause the jobs with `croncord discover release --node {adoption.node}`, which prints "
            "the lines to give back to cron"
        )
    texts = [it.text[:300] for it in found.open]
    if texts[_SHOWN_MAX:]:
        texts[_SHOWN_MAX:] = [f"and {len(texts) - _SHOWN_MAX:,} more"]
    if found.is_gone:
        advice = "Restore the marked entry, or use `croncord discover keep`, `pause` or `release`"
    else:
        advice = "Use `croncord discover keep`, `update` or `pause`"
    return (
        f"the entry in {adoption.entry.file} on {adoption.node} has changed, and the job has not: "
        f"{'; '.join(texts)}. {advice}"
    )


def is_outdated(adoption: Adoption) -> bool:
    """Whether the job was adopted without a current baseline, and no user has chosen to keep it."""
    baseline = adoption.entry.baseline or Baseline()
    return adoption.phase == "adopted" and not baseline.is_current and not baseline.kept


def is_translated(spec: JobSpec) -> bool:
    """Whether the job of a timer runs a translation of its service, instead of starting it."""
    return "script" in spec.origin.imported and not starts_service(spec)


def has_same_service(spec: JobSpec, timer: Entry) -> bool:
    imported = spec.origin.imported
    now = timer.source.translation
    return all(imported[name] == now.get(name) for name in TRANSLATED if name in imported)


def has_same_variables(spec: JobSpec, line: Entry) -> bool:
    return _settings_of_job(spec, line) == _settings(line)


def operands(command: str) -> frozenset[str]:
    """Return the words that say what a command does, with any release directory as `*`."""
    words = _NOT_OPERANDS.sub(" ", command).split()
    return frozenset(it if "://" in it else _RELEASE.sub("*", it) for it in words)


def adopted_command(entry: AdoptedEntry, job: Job) -> str:
    """Return the command of the adopted line; empty if the job no longer records it."""
    line = job.spec.origin.line
    columns = len(entry.schedule.split()) + entry.file.startswith(("/etc/cron.d/", "/etc/crontab"))
    is_own = line and digest_of(line) == entry.line_digest
    return masked(line.split(None, columns)[-1]) if is_own else ""


class HostChanges:
    def __init__(self, inventory: Inventory) -> None:
        self._gaps = inventory.gaps
        self._marked: dict[str, list[Entry]] = defaultdict(list)
        self._lines: dict[tuple[str, str], list[Entry]] = defaultdict(list)
        self._operands: dict[tuple[str, str], list[frozenset[str]]] = {}
        for entry in inventory.entries:
            if entry.marker:
                self._marked[entry.marker].append(entry)
            if entry.kind == "crontab":
                self._lines[entry.file, entry.user].append(entry)

    def baseline(self, entry: Entry, job_id: str) -> Baseline:
        """Describe the host as it is when a job is made from the entry."""
        similar = self._similar(entry, entry.command, job_id)
        others = [it for it in similar if it.id != entry.id]
        return Baseline(settings=_stored(_settings(entry)), similar=_ids(others), is_current=True)

    def marked(self, adoption: Adoption) -> Entry | None:
        """Return the entry with the job's marker. Of several, prefer the same ID, then file."""
        old = adoption.entry
        found = self._marked.get(adoption.job_id, ())
        return max(found, key=lambda it: (it.id == old.id, it.file == old.file), default=None)

    def was_read(self, entry: AdoptedEntry) -> bool:
        return not any(_may_hide(gap, entry) for gap in self._gaps)

    def compare(self, adoption: Adoption, job: Job) -> Comparison | None:
        """Compare the entry that has the job's marker, and similar lines, with the adopted entry.

        Return None if the entry's file could not be read completely.
        """
        old = adoption.entry
        marked = self.marked(adoption)
        if not self.was_read(old):
            return None
        baseline = old.baseline or Baseline()
        if marked is None:
            changes = [_change("it was removed, disabled or replaced")]
        else:
            baseline = _with_settings(baseline, job.spec, marked)
            changes = list(_edits(old, baseline, marked, job.spec))
        command = adopted_command(old, job) or (marked.command if marked else "")
        similar = self._similar(marked or old, command, job.id)
        known_ids = baseline.similar
        if known_ids is None and not marked:
            # No list is stored, but a line that replaced the marked one would run the work twice.
            known_ids = old.siblings  # the other lines that had the same command at the adoption
        new = _new_lines(similar, known_ids)
        gained = [it for it in new if it.is_active]
        changes += (
            Change(f"cron also runs a new, similar line ({adoption.node}:{it.id})", it.id)
            for it in gained
        )
        is_unchanged = marked is not None and not changes and not new
        if is_unchanged:  # the next comparison starts from today's similar lines
            baseline = replace(baseline, similar=_ids(similar))
        return Comparison(_without_undone(baseline, changes, new), changes, marked, gained)

    def _similar(self, entry: Entry | AdoptedEntry, command: str, job_id: str) -> list[Entry]:
        """Return the user's lines in the file that have all of the operands, or only some."""
        place = (entry.file, entry.user)
        own = operands(command)
        lines = self._lines.get(place, ())
        if place not in self._operands:
            self._operands[place] = [operands(it.command) for it in lines]
        return [
            line
            for line, other in zip(lines, self._operands[place], strict=True)
            if (own <= other or other <= own) and own and other and line.marker != job_id
        ]


def _with_settings(baseline: Baseline, spec: JobSpec, marked: Entry) -> Baseline:
    """Fill in the settings from the job, if the adoption has stored none."""
    if baseline.settings is not None or marked.source.halt:
        return baseline
    return replace(baseline, settings=_stored(_settings_of_job(spec, marked)))


def _new_lines(similar: Sequence[Entry], known_ids: tuple[str, ...] | None) -> list[Entry]:
    """Return the similar lines that were added, and that no job has adopted.

    A line also gets a new ID when it is edited, so there must be more lines than before.
    """
    if known_ids is None or len(similar) <= len(known_ids):
        return []
    return [it for it in similar if it.id not in known_ids and it.marker is None]


def _without_undone(baseline: Baseline, changes: list[Change], new: list[Entry]) -> Baseline:
    """Forget the accepted changes that the host no longer has, so that a repetition is reported."""
    keys = {it.key for it in changes} | {it.id for it in new}
    return replace(baseline, kept=tuple(it for it in baseline.kept if it in keys))


def _change(text: str, value: object = "") -> Change:
    return Change(text, digest_of((text, value)))


def _ids(similar: Sequence[Entry]) -> tuple[str, ...] | None:
    return tuple(sorted(it.id for it in similar)) if len(similar) <= _SIMILAR_MAX else None


def _stored(settings: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted(settings.items()))


def _settings(entry: Entry) -> dict[str, str]:
    return {**entry.source.settings, _ZONE: digest_of(entry.timezone)}


def _settings_of_job(spec: JobSpec, entry: Entry) -> dict[str, str]:
    """Reconstruct the settings at an adoption that stored none. Unknown ones count as unchanged.

    Changes from before the first comparison are therefore reported too. The exceptions are cron's
    own variables such as `MAILTO`, the variables of a job whose own were edited, a timer's settings
    other than its schedule, and a similar line beside the disabled one.
    """
    settings = _settings(entry)
    imported = spec.origin.imported
    if entry.kind == "timer":
        return settings
    if imported.get("timezone") == digest_of(spec.timezone):
        settings[_ZONE] = imported["timezone"]
    if imported.get("environment") != digest_of(spec.environment):
        return settings
    not_own = {*copied_variables(spec), *_CRONS_DEFAULTS, *NOT_COPIED} - settings.keys()
    variables = {k: digest_of(v) for k, v in spec.environment.items() if k not in not_own}
    return {name: it for name, it in settings.items() if name in NOT_COPIED} | variables


def _edits(old: AdoptedEntry, baseline: Baseline, now: Entry, spec: JobSpec) -> Iterator[Change]:
    if now.source.halt:
        yield _change(now.source.halt)
    if now.source.halt and not (now.schedule and now.timezone):
        return  # the host could not convert it
    if now.schedule != old.schedule:
        yield _change(f"its schedule is now {now.schedule}")
    if now.command_digest != old.command_digest:
        yield _change("its command or user was edited", now.command_digest)
    if baseline.settings is not None:
        before = dict(baseline.settings)
        settings = _settings(now)
        if _ZONE in before and not _can_move_runs(before[_ZONE], now):
            settings[_ZONE] = before[_ZONE]
        yield from _changed_settings(before, settings)
    if old.kind == "timer" and is_translated(spec) and not has_same_service(spec, now):
        text = "its service was changed, and the job runs a copy of the old one"
        yield _change(text, (now.source.translation, now.command))


def _can_move_runs(old_zone: str, entry: Entry) -> bool:
    """Whether it matters to the entry if its time zone no longer has the digest `old_zone`."""
    if entry.timezone in UTC_NAMES and old_zone in map(digest_of, UTC_NAMES):
        return False
    return "OnCalendar" in entry.schedule if entry.kind == "timer" else entry.schedule != "@reboot"


def _changed_settings(old: dict[str, str], now: dict[str, str]) -> Iterable[Change]:
    for name in sorted({*old, *now}):
        if name not in now:
            yield _change(f"{name} is no longer set")
        elif name not in old:
            yield _change(f"{name} is now set", now[name])
        elif old[name] != now[name]:
            yield _change(f"{name} has another value", now[name])


def _may_hide(gap: str, entry: AdoptedEntry) -> bool:
    """Whether the entry may be in a gap of the inventory. It may, unless the gap is elsewhere."""
    if place := _GAP_PLACE.match(gap):
        return f"{entry.file}/".startswith(f"{place[1]}/") or entry.file.endswith(f"/{place[1]}")
    return not _GAP_OF_USERS.match(gap)
