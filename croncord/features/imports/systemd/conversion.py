"""Conversion of a timer and its service to a job."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Final

from croncord.features.imports.crontab.jobs import DESCRIPTION_MAX
from croncord.features.imports.source_job import Found, Refused, plain_name
from croncord.features.imports.systemd.conditions import Conditions
from croncord.features.imports.systemd.directives import (
    check_remaining,
    leave_out,
    leave_out_conditions,
)
from croncord.features.imports.systemd.execution import execution_fields
from croncord.features.imports.systemd.listing import is_unit_name
from croncord.features.imports.systemd.schedule import schedule_fields
from croncord.features.imports.systemd.service_job import starting_fields
from croncord.features.imports.systemd.units import Unit, UnitFiles, load

_SYSTEM_SPECIFIERS: Final = {
    "u": "root",
    "U": "0",
    "g": "root",
    "G": "0",
    "h": "/root",
    "t": "/run",
    "E": "/etc",
    "C": "/var/cache",
    "L": "/var/log",
    "S": "/var/lib",
    "T": "/tmp",  # noqa: S108 - only text
    "V": "/var/tmp",  # noqa: S108 - only text
}


@dataclass(frozen=True)
class Timer:
    """A timer to import, and the place of its files."""

    name: str
    files: UnitFiles
    is_stopped: bool = False
    """Whether systemd is known not to run it."""
    triggered_at: datetime | None = None
    """When a persistent timer last elapsed, if that is known."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options of an import."""

    timezone: str
    node: str
    """The node that runs the jobs; empty for any."""
    user: str = ""
    """The owner of user units."""
    without: Collection[str] = ()
    specifiers: Mapping[str, str] = field(default_factory=dict)
    """Those that describe the timers' host, if the import runs there."""
    starts_service: bool = False
    """The job has systemd run the service, instead of running a translation of it."""


def convert(timer: Timer, options: Options) -> Found:
    """Return the job for a timer, or the reason why there is none."""
    try:
        return _convert(timer, options)
    except Refused as refusal:
        return Found(timer.name, refusal=str(refusal))


def _convert(source: Timer, options: Options) -> Found:
    timer, service = _units(source, options)
    about = service.take("Unit.Description", partial(_description, service))
    description = f"From {timer.name}: {about}" if about else f"From {timer.name}"
    notes: list[str] = []
    conditions = Conditions(timer, service, options.without, notes)
    left_out = [name for unit in (timer, service) for name in leave_out(unit, options.without)]
    fields = {
        "name": plain_name(timer.name.removesuffix(".timer")),
        "description": description[:DESCRIPTION_MAX],
        "timezone": options.timezone,
        "paused": source.is_stopped,
        **schedule_fields(timer, options.node, notes),
    }
    if options.starts_service:
        notes.append("systemd still runs the service, unless the job keeps an imported script")
        return Found(timer.name, fields | starting_fields(service.name), notes)
    fields |= execution_fields(service, conditions, options.user, notes)
    left_out += [
        it for unit in (timer, service) for it in leave_out_conditions(unit, options.without)
    ]
    if names := dict.fromkeys([*left_out, *check_remaining(timer, service)]):
        notes.append(f"imported without {', '.join(names)}")
    if {"DynamicUser", "User"} & set(left_out):
        notes.append(f"the job runs as {fields['user']}")
    stop = "" if source.is_stopped else _stop_command(timer, options)
    return Found(timer.name, fields, list(dict.fromkeys(notes)), stop_command=stop)


def _description(service: Unit, text: str) -> str:
    """Expand the known specifiers. An unknown one is harmless here."""
    return re.sub(r"%(.)", lambda it: service.specifiers.get(it[1], it[0]), text)


def _units(source: Timer, options: Options) -> tuple[Unit, Unit]:
    if source.name.endswith("@.timer"):
        instance = source.name.replace("@.", "@NAME.")
        raise Refused(f"{source.name} is a template; replace its name with one like {instance}")
    manager = {"u": options.user} if options.user else _SYSTEM_SPECIFIERS
    specifiers = {**manager, **options.specifiers}
    timer = load(source.name, source.files, specifiers)
    if timer is None:
        raise Refused(f"{source.name} was not found; see `systemctl list-timers --all`")
    if timer.path.match("systemd/user/*") and not options.user:
        raise Refused(f"{timer.name} is a user unit; specify its owner with --user")
    name = timer.take("Unit", timer.expand) or timer.name.removesuffix(".timer") + ".service"
    if not is_unit_name(name) or not name.endswith(".service"):
        raise Refused(f"Unit in {timer.name} must be a service, not {name!r}")
    name = name.replace("@.", f"@{timer.specifiers['i'] or timer.specifiers['p']}.")
    service = load(name, source.files, specifiers)
    if service is None:
        raise Refused(f"{name} was not found; provide it together with the timer")
    return timer, service


def _stop_command(timer: Unit, options: Options) -> str:
    """Return the command that stops a timer permanently. A package's static timer needs a mask."""
    is_static = not timer.is_installable and timer.path.match("lib/systemd/*/*")
    scope = " --user" if options.user else ""
    return f"systemctl{scope} {'mask' if is_static else 'disable'} --now"
