"""The crontab line that an imported or adopted job runs."""

import re
from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

import msgspec

from croncord.domain.model import JobSpec, script_sha256
from croncord.text.crontab_line import CrontabLine, line_in, split_percent

LINE_MAX: Final = 4000
"""`origin.line` is cut there."""
TIMERS: Final = "systemd timers"
"""Begins `origin.crontab` in the job of a timer."""
DESCRIBED: Final = re.compile(r"From (?P<file>.+), line \d+: (?P<line>.*)", re.DOTALL)
"""The description of a stored job that has no `origin`."""
_TIME_FIELDS: Final = re.compile(r"-?\s*(?:@\S+\s+|(?:\S+\s+){5})")
_OPTIONS: Final = re.compile(r"(?:-[nqs]+\s+)+")
_TOKEN: Final = re.compile(r"\w+|[%\\]")


def digest_of(value: object) -> str:
    """Return the digest that a job records for an imported field."""
    return blake2b(msgspec.json.encode(value, order="sorted"), digest_size=4).hexdigest()


def crontab_line(spec: JobSpec) -> CrontabLine | None:
    """Return None if the job has another source, or if an edit has made more of its script."""
    source = spec.origin.crontab
    if source.startswith(TIMERS) or not (source or DESCRIBED.fullmatch(spec.description)):
        return None
    command = spec.script.strip()
    if not command.startswith("#") and "\n" not in command and not spec.container.image:
        return line_in(f"#!/bin/bash\n{command}")  # after `job edit --command`
    line = line_in(spec.script)
    if line is None or line.shell != spec.environment.get("SHELL", line.shell):
        return None
    if spec.origin.imported.get("script") != digest_of(script_sha256(spec.script)):
        return line
    return _as_recorded(spec, line)


def own_script(spec: JobSpec) -> str:
    """Return the job's script without any code that an earlier conversion has added."""
    line = crontab_line(spec)
    return line.script if line and spec.script.startswith("#!") else spec.script


def recorded_lines(spec: JobSpec, shell: str) -> Iterator[CrontabLine]:
    """Yield what `origin.line` can mean. It does not say which cron has read it, or how."""
    times = _TIME_FIELDS.match(spec.origin.line)
    if not times or len(spec.origin.line) >= LINE_MAX:
        return
    rest = spec.origin.line[times.end() :]
    without_user = rest.split(None, 1)[-1]
    for text in (rest, without_user):
        options = _OPTIONS.match(text)
        whole = text[options.end() :] if options else text
        for halves_backslashes in (True, False):
            command, stdin = split_percent(whole, halves_backslashes=halves_backslashes)
            yield CrontabLine(command, stdin or "", shell)
        yield CrontabLine(whole, "", shell)  # for BusyBox, `%` is an ordinary character


def _as_recorded(spec: JobSpec, stored: CrontabLine) -> CrontabLine:
    """Undo the rewriting of a stored script, which has only added code to the line's words."""
    candidates = [it for it in recorded_lines(spec, stored.shell) if it.stdin == stored.stdin]
    if any(it.command.strip() == stored.command.strip() for it in candidates):
        return stored
    fitting = [it for it in candidates if _has_words_of(stored.command, it.command)]
    return max(fitting, key=lambda it: len(it.command), default=stored)


def _has_words_of(code: str, command: str) -> bool:
    remaining = iter(_TOKEN.findall(code))
    return all(it in remaining for it in _TOKEN.findall(command))
