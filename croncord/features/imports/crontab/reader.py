"""The crontab parser, which follows cron's rules and either parses or rejects each line.

A comment is a line whose first non-blank character is `#`. A later `#` is part of the command.
Assignments apply to the lines below them and are not expanded. A system crontab (/etc/crontab,
/etc/cron.d) has a user column. Entries after a rejected assignment are rejected too, because they
may depend on it.
"""

import re
from dataclasses import dataclass, field, replace

from croncord.errors import ScheduleError
from croncord.features.imports.crontab.command import cannot_script, is_cut
from croncord.features.imports.crontab.dialects import BSD, CRONIE, DEBIAN, Cron
from croncord.features.imports.crontab.lines import (
    Assignment,
    Entry,
    Line,
    NotCron,
    NotImported,
    Refusal,
)
from croncord.features.imports.crontab.times import column_schedule, word_schedule
from croncord.schedule import check_schedule, zone_info
from croncord.text.crontab_line import split_percent
from croncord.text.files import NOT_UTF8

_ASSIGNMENT = re.compile(
    r"""(?:(["'])(?P<quoted>[^=]*?)\1|(?P<bare>[^\s=]+))[ \t]*=(?P<value>.*)"""
)
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_USER = re.compile(r"(?P<name>[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}\$?)(?P<more>[:/].+)?")
_SHELL = re.compile(r"/[^\s]+")
_OPTION = re.compile(r"-(?P<letters>[a-z]+)[ \t]+")
_ANACRON = re.compile(r"(?:\d+|@\w+)[ \t]+\d+[ \t]+(?=[\w.-]*[A-Za-z])[\w.-]+[ \t]+\S")
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_MAIL = frozenset({"MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING"})
_TIMES = frozenset({"CRON_TZ", "RANDOM_DELAY"})
_LONGEST_COMMAND = 999
_OPTION_NOTES = {
    "n": "-n is ignored: it only controls cron's email, which it limits to failed runs",
    "q": "-q is ignored: it only tells cron not to log that the command started",
    "s": "because of -s, a run is skipped while the previous one is still running",
}


@dataclass(slots=True)
class _Settings:
    """The settings accumulated from the assignments so far."""

    environment: dict[str, str] = field(default_factory=dict)
    assigned: dict[str, str] = field(default_factory=dict)
    shell: str = "/bin/sh"
    home: str = ""
    timezone: str = ""
    jitter_seconds: int = 0
    lost: int = 0
    """The line number of a rejected assignment; 0 for none."""


def read_crontab(text: str, *, system: bool, cron: Cron = DEBIAN) -> list[Line]:
    """Parse a whole crontab, skipping blank lines and comments. Never raises.

    `system` means that it has a user column. Decode invalid UTF-8 with `surrogateescape`, so that
    those lines are rejected.
    """
    settings = _Settings()
    found: list[Line] = []
    lines = text.split("\n")
    for number, raw in enumerate(lines, 1):
        line = raw.lstrip(" \t")
        if not line.strip(" \t\r") or line.startswith("#"):
            continue
        try:
            item = _read(line, raw, number, settings, cron, system=system)
        except NotImported as refused:
            item = Refusal(number, raw, str(refused), isinstance(refused, NotCron))
        if number == len(lines) and not isinstance(item, Refusal) and cron.has_percent:
            what = "this file" if cron.rejects_whole_file else "this line"
            note = f"the last line does not end with a newline; {cron.name} would not load {what}"
            item = replace(item, notes=(*item.notes, note))
        found.append(item)
    return _as_never_run(found, cron) if cron.rejects_whole_file else found


def cron_of(text: str, *, system: bool, likely: Cron) -> Cron:
    """Detect a crontab's implementation: `likely`, unless another accepts more lines.

    A crontab that sets CRON_TZ or RANDOM_DELAY follows cronie, even if cronie rejects some of its
    lines. One in cron's own locations follows the host's cron instead.
    """
    # The others may reject fewer lines, but only because they ignore the time zone.
    if _sets_times(text, system=system):
        return CRONIE
    fewest = _rejected_count(text, likely, system=system)
    best = likely
    for cron in (CRONIE, BSD):
        if fewest and (count := _rejected_count(text, cron, system=system)) < fewest:
            fewest = count
            best = cron
    return best


def _sets_times(text: str, *, system: bool) -> bool:
    """Whether CRON_TZ or RANDOM_DELAY has a value. Debian's rules accept even an invalid one."""
    lines = read_crontab(text, system=system, cron=DEBIAN)
    return any(isinstance(it, Assignment) and it.name in _TIMES and it.value for it in lines)


def _rejected_count(text: str, cron: Cron, *, system: bool) -> int:
    return sum(isinstance(it, Refusal) for it in read_crontab(text, system=system, cron=cron))


def _as_never_run(lines: list[Line], cron: Cron) -> list[Line]:
    """Add a note to each entry if an invalid line made cron ignore the whole file."""
    error = next(
        (it.line for it in lines if isinstance(it, Refusal) and it.is_rejected_by_cron), None
    )
    if error is None:
        return lines
    note = f"cron never ran this line: {cron.name} ignores the whole file because of the error in line {error}"
    return [replace(it, notes=(*it.notes, note)) if isinstance(it, Entry) else it for it in lines]


def _read(
    line: str, raw: str, number: int, settings: _Settings, cron: Cron, *, system: bool
) -> Line:
    notes: list[str] = []
    if line.endswith("\r"):
        line = line[:-1]
        notes.append(
            "the trailing carriage return was removed; cron would treat it as part of the line"
        )
    if m := _ASSIGNMENT.fullmatch(line):
        name = m["quoted"] if m["quoted"] is not None else m["bare"]
        try:
            _check_text(line)
            notes += _assign(name, value := _unquoted(m["value"]), settings, cron)
        except NotImported:
            if name not in _MAIL:
                settings.lost = number
            raise
        return Assignment(number, name, value, tuple(notes))
    _check_text(line)
    if _ANACRON.match(line):
        raise NotCron(
            "the line is in anacrontab format, with a delay and a name before the command"
        )
    if settings.lost:
        raise NotImported(
            f"the variable set in line {settings.lost} could not be imported, and this line may depend on it"
        )
    entry = _entry(line, raw, number, settings, cron, system=system)
    return replace(entry, notes=(*notes, *entry.notes))


def _check_text(line: str) -> None:
    if _SURROGATE.search(line):
        raise NotImported(f"the line {NOT_UTF8}; save the file as UTF-8")
    if _CONTROL.search(line):
        raise NotImported("the line contains control characters")


def _unquoted(value: str) -> str:
    value = value.strip(" \t")
    if value[:1] not in {"'", '"'} or not value:
        return value
    inner, closed, rest = value[1:].partition(value[0])
    if not closed:
        raise NotCron("the quote in the value is not closed")
    if rest:
        raise NotCron(f"unexpected {rest!r} after the closing quote")
    return inner


def _assign(name: str, value: str, settings: _Settings, cron: Cron) -> list[str]:
    """Apply an assignment and return notes. Raises NotImported if it cannot be imported."""
    if not _VARIABLE.fullmatch(name):
        raise NotImported(f"{name!r} is not a valid environment variable name")
    settings.assigned[name] = value
    if name in _MAIL:
        return [
            f"CronCord does not use {name} for email: to get each run's output, create an email channel and turn on the notification event `output`"
        ]
    if name in {"LOGNAME", "USER"}:
        return [f"ignored: cron does not let a crontab override {name}"]
    is_known = name == "SHELL" or (cron.has_zones if name in _TIMES else cron.has_variables)
    if not is_known:
        return [f"ignored: {cron.name} does not support {name}"]
    if name == "CRON_TZ":
        settings.timezone = _zone(value) if value else ""
        zone = f"the time zone {settings.timezone}" if value else "the default time zone"
        return [f"the schedules below use {zone}, as in cronie"]
    if name == "RANDOM_DELAY":
        settings.jitter_seconds = _minutes(value) * 60
        return [
            "the jobs below start with a random delay of up to RANDOM_DELAY minutes, as in cronie"
        ]
    return _set_variable(name, value, settings)


def _set_variable(name: str, value: str, settings: _Settings) -> list[str]:
    if name == "SHELL":
        if not _SHELL.fullmatch(value):
            raise NotImported("SHELL must be the absolute path of a program")
        settings.shell = value
    elif name == "HOME":
        if not value.startswith("/"):
            raise NotImported("HOME must be an absolute path")
        settings.home = value
    settings.environment[name] = value
    if name == "TZ":
        return ["TZ sets the time zone of the command only, not of the schedule"]
    if "$" in value:
        return [
            "the $ in this value is kept literally: like cron, CronCord does not expand variables in assignments"
        ]
    return []


def _zone(name: str) -> str:
    try:
        return zone_info(name).key
    except ScheduleError as error:
        raise NotImported("; ".join(e.message for e in error.errors)) from None


def _minutes(value: str) -> int:
    if not re.fullmatch(r"\d{1,4}", value) or int(value) > 1440:
        raise NotImported("RANDOM_DELAY must be a number of minutes up to 1440")
    return int(value)


def _entry(
    line: str, raw: str, number: int, settings: _Settings, cron: Cron, *, system: bool
) -> Entry:
    notes: list[str] = []
    if line.startswith("-"):
        line = line[1:].lstrip(" \t")
        notes.append(_log_prefix_note(cron, system=system))
    schedule, rest = _schedule(line, settings.timezone or "UTC", cron, notes)
    if settings.assigned.get("CRON_TZ") and not cron.has_zones and schedule != "@manual":
        notes.append(
            f"the schedule uses the default time zone, because {cron.name} ignores CRON_TZ"
        )
    user = ""
    if system:
        word, rest = _word(rest)
        user = _user(word, cron, notes)
    options, rest = _options(rest, cron, user)
    notes += [_OPTION_NOTES[letter] for letter in dict.fromkeys(options)]
    if rest.startswith("-"):
        notes.append(f"the command starts with an option{_missing_user_hint(user)}")
    if not rest:
        raise NotCron("there is no command" + (" after the user" if user else ""))
    command, stdin = _command(rest, cron, notes)
    if why := cannot_script(command, stdin, settings.shell):
        raise NotImported(why)
    return Entry(
        line=number,
        text=raw,
        schedule=schedule,
        at_boot=schedule == "@manual",
        user=user,
        command=command,
        stdin=stdin or "",
        shell=settings.shell,
        environment={
            **settings.environment,
            **{k: v for k, v in settings.assigned.items() if k in _MAIL and k in rest},
        },
        assigned=dict(settings.assigned),
        home=settings.home,
        timezone=settings.timezone,
        jitter_seconds=settings.jitter_seconds,
        is_single="s" in options,
        mails_only_failures="n" in options,
        notes=tuple(notes),
    )


def _schedule(line: str, zone: str, cron: Cron, notes: list[str]) -> tuple[str, str]:
    """Return the schedule and the rest of the line. Raises NotImported."""
    if line.startswith("@"):
        word, rest = _word(line)
        return word_schedule(word), rest
    columns = []
    rest = line
    for _ in range(5):
        column, rest = _word(rest)
        columns.append(column)
    if not columns[-1]:
        raise NotCron("the line has fewer than five time fields")
    schedule, remarks = column_schedule(columns, cron)
    notes += remarks
    try:
        check_schedule(schedule, zone)
    except ScheduleError as error:
        raise NotImported("; ".join(e.message for e in error.errors)) from None
    return schedule, rest


def _user(word: str, cron: Cron, notes: list[str]) -> str:
    m = _USER.fullmatch(word)
    if m is None or (m["more"] and not cron.has_groups):
        raise NotCron(
            f"expected a username in the user column of a system crontab, found {word!r}; "
            "user crontabs do not have this column"
        )
    if m["more"]:
        notes.append(
            f"{m['more']!r} after the username is ignored: runs use the user's own groups and resource limits"
        )
    return m["name"]


def _log_prefix_note(cron: Cron, *, system: bool) -> str:
    ignored = "the - at the start of the line is ignored"
    if not cron.has_log_prefix:
        lost = "the whole file" if cron.rejects_whole_file else "this line"
        return f"{ignored}: only cronie supports it, and {cron.name} would not load {lost}"
    only_root = "" if system else ", and cronie rejects the line unless the crontab is root's"
    return f"{ignored}: it only tells cron not to log that the command started{only_root}"


def _options(rest: str, cron: Cron, user: str) -> tuple[str, str]:
    """Return the letters of cron's options that precede a command, and the command."""
    letters = ""
    while m := _OPTION.match(rest):
        if unknown := set(m["letters"]) - set(cron.options):
            options = "".join(sorted(unknown))
            raise NotImported(
                f"the command starts with -{options}, an option that {cron.name} does not support"
                + _missing_user_hint(user)
            )
        letters += m["letters"]
        rest = rest[m.end() :]
    return letters, rest


def _missing_user_hint(user: str) -> str:
    return f"; if {user} is the program, add the missing user column before it" if user else ""


def _command(rest: str, cron: Cron, notes: list[str]) -> tuple[str, str | None]:
    """Return the command and its standard input, if any."""
    if not cron.has_percent:
        return rest, None
    command, stdin = split_percent(rest, halves_backslashes=cron.halves_backslashes)
    if not command.strip():
        raise NotCron("there is no command before the %")
    if stdin is not None and is_cut(command):
        notes.append(
            f"{cron.name} cuts the command off at the %, which is probably unintended; "
            "write \\% for a literal percent sign (busybox's cron does not treat % specially)"
        )
    if len(rest) > _LONGEST_COMMAND:
        notes.append(f"the command is longer than cron's limit of {_LONGEST_COMMAND} characters")
    if cron.halves_backslashes and "\\\\" in rest:
        notes.append(
            f"a double backslash (\\\\) in the command is imported as one backslash, as in {cron.name}; cronie would keep both backslashes"
        )
    return command, stdin


def _word(text: str) -> tuple[str, str]:
    """Split off the first word and the blanks after it."""
    m = re.match(r"([^ \t]*)[ \t]*(.*)", text, re.DOTALL)
    return (m[1], m[2]) if m else ("", "")
