"""Cron signals by output, and CronCord by exit code. This gives an adopted line the same alerts."""

import getopt
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final

from croncord.features.discovery.host import files
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.masking import shown
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab.unix_users import find_user
from croncord.text.exit_status import guards
from croncord.text.exit_status.programs import is_setup
from croncord.text.shell_lines import SHELLS
from croncord.text.shell_parser import (
    Command,
    Pipeline,
    inner_code,
    parse,
)

_QUIET: Final = re.compile(
    r"(?:true|:|test|\[\[?|logger(?!.* -(?:\w*s|-stderr))|systemd-cat|mailx?)(?: .*)?"
    r"|[ef]?grep -\w*q.*"
)
"""Commands that print nothing unless they fail."""
_STREAMS: Final = frozenset({"1", "2"})
_DEVICES: Final = {"/dev/stdout": "1", "/dev/stderr": "2", "/dev/fd/1": "1", "/dev/fd/2": "2"}
_ALIAS: Final = re.compile(r"^([\w.-]+)[ \t]*:(.*(?:\n[ \t].*)*)", re.MULTILINE)
_DETACHES: Final = re.compile(r"(?<![&<>])&(?![&>])|\b(?:screen|tmux|systemctl|service|mount)\s")
_LATE_OUTPUT: Final = Difference(
    kind="mail",
    text="cronie emails what a command prints in the background, but CronCord discards it once "
    "the run has ended; remove the &, or redirect the command's output",
)


class LineSignals:
    def __init__(self, machine: Machine, daemon: CronDaemon) -> None:
        self._machine = machine
        self._daemon = daemon

    def add_remarks(self, found: Found, line: CronEntry) -> None:
        """Record who gets cron's email, and where the job's alerts would differ."""
        if line.at_boot and not _DETACHES.search(line.command):
            found.warnings.append(
                "if the command is a daemon, its run never ends, and `croncord node drain --wait` "
                "waits for it; make it a systemd service, or end the line with &"
            )
        if line.shell.rpartition("/")[2] not in SHELLS:
            self._add_mail(found, line, [])
            return
        is_bash = os.path.realpath(line.shell).rpartition("/")[2] != "dash"
        self._add_mail(found, line, parse(line.command, is_bash=is_bash))
        if failing := "` or `".join(guards.failing_conditions(line.command, is_bash=is_bash)):
            text = (
                f"cron ignores the result of `{failing}`, but it can make the job fail and alert; "
                "if that is normal, rewrite the line with `if`, or use `job edit --exit-codes-nothing`"
            )
            found.differences.append(Difference(kind="alerts", text=text))

    def _add_mail(self, found: Found, line: CronEntry, pipelines: Sequence[Pipeline]) -> None:
        if not self._sends_mail:
            return
        recipients = self._resolved(line.assigned.get("MAILTO", found.entry.user))
        found.mail_to = shown(recipients)
        found.is_mail_local = all(map(self._is_local, _names(recipients)))
        printers = [*_printers(pipelines, _STREAMS)]
        if pipelines and not printers:
            found.mail_about = "shell_errors"
            if line.mails_only_failures:
                found.mail_to = ""
        elif line.mails_only_failures:
            found.mail_about = "failure"
        elif found.mail_to and any(printers) and not self._daemon.is_debian:  # it does not wait
            found.differences.append(_LATE_OUTPUT)

    @cached_property
    def _sends_mail(self) -> bool:
        """Whether /usr/sbin/sendmail exists, unless cronie's option `-m` or `-s` decides."""
        options: dict[str, str] = {}
        if self._daemon.process and not self._daemon.is_debian:
            with suppress(getopt.GetoptError):  # an unknown cron probably uses sendmail
                options = dict(getopt.gnu_getopt(self._daemon.process.arguments, "cfinpPsm:x:")[0])
        if "-s" in options or options.get("-m", "").startswith("off"):
            return False
        return bool(options.get("-m")) or self._machine.path("/usr/sbin/sendmail").exists()

    @cached_property
    def _aliases(self) -> dict[str, str]:
        with suppress(OSError):  # the recipients then keep their local names
            text = files.read(self._machine.path("/etc/aliases")).data.decode(errors="replace")
            return dict(reversed(_ALIAS.findall(re.sub(r"#.*", "", text))))
        return {}

    def _is_local(self, recipient: str) -> bool:
        """Whether it is a user whose email nothing passes on. Other names may be lists of the MTA."""
        name = recipient.removesuffix("@localhost")
        user = find_user(name)
        if user is None or re.search(r"[|/]", self._aliases.get(name, "")):
            return False
        return not os.path.lexists(self._machine.path(f"{user.home}/.forward"))

    def _resolved(self, recipients: str) -> str:
        """Follow the aliases, except those for programs and files."""
        names = _names(recipients)
        aliases = set()
        found = []
        while names:
            name = names.pop(0)
            targets = self._aliases.get(name, "")
            if not targets or re.search(r"[|/]", targets) or name in _names(targets):
                found.append(name)
            if name not in aliases and not re.search(r"[|/]", targets):
                aliases.add(name)
                names += _names(targets)
        return ", ".join(dict.fromkeys(found or _names(recipients)))


def _names(recipients: str) -> list[str]:
    return re.findall(r"[^\s,\\]+", recipients)


def _printers(pipelines: Sequence[Pipeline], mailed: frozenset[str]) -> Iterator[bool]:
    """For each command that can print to a mailed descriptor, yield whether it may outlast the shell."""
    for index, pipeline in enumerate(pipelines):
        rest = pipelines[index:]
        is_late = next((it.then for it in rest if it.then in (";", "&")), "") == "&"
        is_late &= not any(it.commands[0].words == ["wait"] for it in rest)
        for command in pipeline.commands:
            own = _redirected(
                command, mailed if command is pipeline.commands[-1] else mailed - {"1"}
            )
            if command.words == ["exec"] and index == 0 and not is_late:
                mailed = own
            elif any(parts := command.parts or [inner_code(command)]):
                yield from (is_late or it for part in parts for it in _printers(part, own))
            elif is_setup(command) or _QUIET.fullmatch(command.text):
                continue
            elif "1" in own or (own and not guards.false_codes(pipeline)):
                yield is_late


def _redirected(command: Command, mailed: frozenset[str]) -> frozenset[str]:
    for operator, target in command.redirections:
        if "<" in operator:
            continue
        changed = {operator[0] if operator[0].isdigit() else "1"}
        if operator[0] == "&":
            changed = {*_STREAMS}
        source = target if operator.endswith("&") else _DEVICES.get(target)
        mailed = mailed | changed if source in mailed else mailed - changed
    return mailed
