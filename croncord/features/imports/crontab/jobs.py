"""Conversion of crontab entries to job fields and to descriptions."""

from collections.abc import Iterable
from typing import Any

from croncord.features.imports.crontab.dialects import DEBIAN, Cron
from croncord.features.imports.crontab.lines import Assignment, Entry, Line, Refusal
from croncord.features.imports.crontab.names import name_for
from croncord.schedule.explain import explain
from croncord.text.credentials import is_credential
from croncord.text.crontab_line import CrontabLine

DESCRIPTION_MAX = 4000
MISSED_AFTER_SECONDS = 60
"""A run this late is skipped, because cron would already be at its next minute."""


def job_fields(
    lines: Iterable[Line],
    *,
    file: str,
    timezone: str,
    user: str = "",
    source: str = "",
    cron: Cron = DEBIAN,
    node: str = "",
    is_bound: bool = True,
    given: dict[str, int] | None = None,
) -> list[tuple[Entry, dict[str, Any]]]:
    """Return each entry with the API fields of its job. As in cron, missed runs are skipped.

    - `file` supplies the first word of the job names.
    - `source` names the crontab in job descriptions.
    - `timezone` is the host's time zone, and `node` its node name, if it is a node.
    - Without `is_bound`, only `@reboot` jobs are pinned to that node.
    - `user` owns a crontab that has no user column. `timezone` applies unless the crontab sets one.
    - `given` holds the names that are already taken.
    """
    given = {} if given is None else given
    found = []
    for entry in lines:
        if not isinstance(entry, Entry):
            continue
        usual = {"SHELL": "/bin/sh"} | ({"PATH": cron.path} if cron.path else {})
        fields: dict[str, Any] = {
            "name": name_for(entry.command, file, given),
            "description": f"From {source or file}: {entry.text.strip()}"[:DESCRIPTION_MAX],
            "schedule": [entry.schedule],
            "timezone": entry.timezone or timezone,
            "script": CrontabLine(entry.command, entry.stdin, entry.shell).script,
            "user": entry.user or user,
            "environment": {**usual, **entry.environment},
            "overlap": "skip" if entry.is_single else cron.overlap,
            "misfire": {"policy": "skip", "window_seconds": MISSED_AFTER_SECONDS},
        }
        if node and (is_bound or entry.at_boot):
            fields["target"] = {"nodes": [node], "on_boot": entry.at_boot}
        if entry.home:
            fields["working_directory"] = entry.home
        if entry.jitter_seconds:
            fields["jitter_seconds"] = entry.jitter_seconds
        found.append((entry, fields))
    return found


def describe(line: Line, user: str = "", timezone: str = "") -> str:
    """Describe a parsed line in one sentence, followed by its notes in parentheses.

    `user` owns a crontab that has no user column.
    """
    if isinstance(line, Refusal):
        return f"Line {line.line} is not imported: {line.reason}."
    notes = f" ({'; '.join(line.notes)})" if line.notes else ""
    if isinstance(line, Assignment):
        value = "" if is_credential(line.name, line.value) else f" to {line.value!r}"
        return f"Line {line.line} sets {line.name}{value} for the lines below.{notes}"
    return (
        f"Line {line.line}: {_sentence(line, line.user or user, line.timezone or timezone)}.{notes}"
    )


def _sentence(entry: Entry, user: str, timezone: str) -> str:
    when = "At boot" if entry.at_boot else explain(entry.schedule, timezone=timezone)
    late = ""
    if entry.jitter_seconds:
        late = f", with a random delay of up to {entry.jitter_seconds // 60} minutes"
    caller = user or "the node's job user"
    parts = [f"{when}{late}, {entry.shell} runs `{entry.command.strip()}` as {caller}"]
    parts.append(f"in {entry.home}" if entry.home else "in the user's home directory")
    if entry.stdin:
        count = entry.stdin.count("\n")
        parts.append(f"with {count} line{'s' if count > 1 else ''} on its standard input")
    if entry.environment:
        parts.append(f"with {', '.join(sorted(entry.environment))} set")
    return ", ".join(parts)
