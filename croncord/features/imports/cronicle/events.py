"""Conversion of Cronicle events to jobs.

The fields follow the API reference of Cronicle 0.9 ("Event Data Format", "Event Timing Object"). A
wall time must match every list that is present, including both days and weekdays, and is checked
once a minute. A run's user, directory and variables come from the event's plugin. Its category can
disable it, limit it and provide defaults.
"""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from croncord.domain.model import SECONDS_MAX, Retries
from croncord.errors import ScheduleError
from croncord.features.imports.cronicle.export import Export, Record, read_export
from croncord.features.imports.cronicle.script import take_script
from croncord.features.imports.source_job import Found, Refused, free_name, is_on, whole
from croncord.features.imports.timing import WallTimes
from croncord.schedule import zone_info
from croncord.text.files import decode_text

_RANGES = {
    "minutes": (0, 59),
    "hours": (0, 23),
    "days": (1, 31),
    "months": (1, 12),
    "weekdays": (0, 6),
}
_ALL_GROUPS = frozenset({"", "allgrp"})
_STRATEGIES = {
    "random": "random",
    "round_robin": "spread",
    "least_cpu": "least_loaded",
    "least_mem": "least_loaded",
}
_QUEUE_LIMIT = 100
_LOG_BYTES_MIN = 1024
_LOG_BYTES_MAX = 1 << 30

_ID = re.compile(r"(?=.*\d)[a-z0-9]{8,}")
"""The format of Cronicle's generated IDs. A server name may match it too."""
_CATEGORY_DEFAULTS = ("notify_success", "notify_fail", "web_hook", "memory_limit", "cpu_limit")
"""Event fields for which the category provides defaults."""
_WAITING = (
    "at the limit, CronCord keeps one scheduled run per job waiting and skips later ones, whereas "
    "Cronicle dropped them all"
)


def read_cronicle(data: bytes, *, name: str, timezone: str) -> list[Found]:
    """Convert every event of a file; `timezone` is that of the Cronicle servers.

    Raises ConfigError if the file is neither a Cronicle export nor a schedule.
    """
    export = read_export(decode_text(data, name), name)
    taken: set[str] = set()
    found = [_read(event, export, taken, timezone) for event in export.events]
    _chain(export, found)
    for event, one in zip(export.events, found, strict=True):
        if not one.refusal:
            _switch_off(event, export, one)
    if export.missing:
        found.append(
            Found(
                f"{export.missing} more",
                refusal=f"{name} contains only {len(export.events)} of {len(export.events) + export.missing} "
                "events. Export again; if you use Cronicle's get_schedule API, add ?limit=100000 to its URL",
            )
        )
    return found


def _read(event: Record, export: Export, taken: set[str], timezone: str) -> Found:
    key = str(event.get("id") or "")
    title = str(event.get("title") or key)
    found = Found(title)
    fields: dict[str, Any] = {"name": free_name(title, taken, key or "2")}
    category = export.named("categories", event.get("category")) or {}
    event = _with_defaults(event, category)
    try:
        take_script(event, export.named("plugins", event.get("plugin")), fields, found)
        _take_timing(event, fields, found, timezone)
        _take_target(event, fields, found, export)
        _take_concurrency(event, fields, found)
        _take_category(event, fields, found, category)
        _take_limits(event, fields, found)
    except Refused as why:
        found.refusal = str(why)
        found.times = None
        return found
    notes = str(event.get("notes") or "").strip()
    origin = f"From Cronicle, event {key}"
    fields["description"] = (f"{origin}: {notes}" if notes else origin)[:4000]
    for name in ("notify_success", "notify_fail", "web_hook"):
        if event.get(name):
            found.remarks.append(f"{name} ({event[name]}) is not imported")
    found.fields = fields
    return found


def _with_defaults(event: Record, category: Record) -> Record:
    names = [name for name in _CATEGORY_DEFAULTS if category.get(name) and not event.get(name)]
    names += ["memory_sustain"] * ("memory_limit" in names)
    return {**event, **{name: category.get(name) for name in names}}


def _why_never(event: Record, export: Export) -> str:
    """Return why Cronicle never runs an event, even when chained; empty if it can run."""
    for kind, name in (("category", "categories"), ("plugin", "plugins")):
        entry = export.named(name, event.get(kind))
        if entry is None and name in export.lists:
            return f"the event's {kind} {event.get(kind)} no longer exists"
        if entry is not None and not is_on(entry.get("enabled")):
            return f"the event's {kind} {entry.get('title') or entry['id']} is disabled"
    return ""


def _switch_off(event: Record, export: Export, found: Found) -> None:
    """Disable the job as in Cronicle, where a disabled event can still be started by a chain."""
    never = _why_never(event, export)
    fields = found.fields
    enabled = is_on(event.get("enabled", 1))
    fields["paused"] = bool(never) or not (enabled or "after" in fields)
    if never:
        found.remarks.append(f"{never}, so the job is created paused")
    elif fields["paused"]:
        found.remarks.append("the event is disabled, so the job is created paused")
    elif not enabled and found.times:
        found.remarks.append(
            "the event is disabled but other events can still start it, so the job has no schedule"
        )
        found.times = None
        fields["schedule"] = ["@manual"]
        for name in ("start_at", "end_at"):
            fields.pop(name, None)
    if not {"categories", "plugins"} <= export.lists.keys():
        found.remarks.append(
            "this file lacks the event's user, working directory and variables. It also does not show whether the "
            "event's category or plugin is disabled. To get these settings, import the output of Cronicle's "
            "`control.sh export` instead"
        )


def _take_timing(event: Record, fields: dict[str, Any], found: Found, timezone: str) -> None:
    timing = event.get("timing")
    fields["schedule"] = ["@manual"]
    if timing is None or timing is False or timing == "":
        return
    if not isinstance(timing, dict):
        raise Refused(f"timing must be an object, not {timing!r}")
    unknown = timing.keys() - _RANGES.keys() - {"years"}
    if unknown:
        raise Refused(f"timing has unknown fields: {', '.join(sorted(unknown))}")
    zone_name = str(event.get("timezone") or timezone)
    try:
        zone = zone_info(zone_name)
    except ScheduleError as error:
        raise Refused(f"timezone: {error.message}") from None
    lists = {name: _numbers(timing, name, *bounds) for name, bounds in _RANGES.items()}
    all_days, all_weekdays = (
        len(lists[name]) == high - low + 1
        for name, (low, high) in _RANGES.items()
        if name in ("days", "weekdays")
    )
    columns = [_column(lists[name], *_RANGES[name]) for name in _RANGES]
    if not all_days and not all_weekdays:
        columns[2] = "*"
        columns[4] = _weeks(lists["days"], lists["weekdays"])
    fields["schedule"] = [" ".join(columns)]
    fields["timezone"] = zone_name
    fields["dst"] = "every"
    years = _years(timing)
    if years:
        fields["start_at"], fields["end_at"] = (
            datetime(year, 1, 1, tzinfo=zone).astimezone(UTC).isoformat()
            for year in (min(years), max(years) + 1)
        )
    found.times = WallTimes(
        zone=zone,
        minutes=lists["minutes"],
        hours=lists["hours"],
        days=lists["days"],
        months=lists["months"],
        weekdays=lists["weekdays"],
        years=years or None,
    )


def _weeks(days: frozenset[int], weekdays: frozenset[int]) -> str:
    """Express days and weekdays that must both match as nth weekdays, such as `MON#1`."""
    weeks = [n for n in range(1, 6) if days >= frozenset(range(7 * n - 6, min(7 * n, 31) + 1))]
    if len(days) != sum(min(7, 38 - 7 * n) for n in weeks):
        raise Refused(
            "the event requires both the day of the month and the weekday to match, which a cron "
            "expression cannot express; put one condition in the schedule and the other in a calendar"
        )
    return ",".join(f"{weekday}#{week}" for week in weeks for weekday in sorted(weekdays))


def _numbers(timing: Record, name: str, low: int, high: int) -> frozenset[int]:
    values = timing.get(name)
    if values is None or values == []:
        return frozenset(range(low, high + 1))
    if not isinstance(values, list):
        raise Refused(f"timing.{name} must be a list, not {values!r}")
    numbers = frozenset(whole({name: value}, name) for value in values)
    outside = [n for n in sorted(numbers) if not low <= n <= high]
    if outside:
        raise Refused(f"timing.{name} contains {outside[0]}; the valid range is {low} to {high}")
    return numbers


def _years(timing: Record) -> frozenset[int]:
    if not timing.get("years"):
        return frozenset()
    years = _numbers(timing, "years", 1970, 2199)
    if max(years) - min(years) + 1 != len(years):
        raise Refused(
            "timing.years must be consecutive, because a job has only one start date and one end date"
        )
    return years


def _column(numbers: frozenset[int], low: int, high: int) -> str:
    """Format a cron field, with consecutive numbers as ranges."""
    if len(numbers) == high - low + 1:
        return "*"
    parts: list[str] = []
    ordered = sorted(numbers)
    start = previous = ordered[0]
    for number in [*ordered[1:], -1]:
        if number == previous + 1:
            previous = number
            continue
        parts.append(str(start) if start == previous else f"{start}-{previous}")
        start = previous = number
    return ",".join(parts)


def _take_target(event: Record, fields: dict[str, Any], found: Found, export: Export) -> None:
    target: dict[str, Any] = {}
    wanted = str(event.get("target") or "")
    group = export.named("server_groups", wanted)
    if wanted in _ALL_GROUPS:
        pass
    elif group is not None:
        title = str(group.get("title") or wanted)
        target["labels"] = {"group": title}
        found.remarks.append(
            f"the job runs on nodes with the label group={title}; use `croncord serve --label` to add this "
            f"label to each host in the Cronicle server group {wanted} (host names that match "
            f"{group.get('regexp') or '.+'})"
        )
    elif wanted.endswith("grp") or ("server_groups" not in export.lists and _ID.fullmatch(wanted)):
        target["labels"] = {"group": wanted}
        found.remarks.append(
            f"the job runs on nodes with the label group={wanted}; use `croncord serve --label` to add this "
            f"label to each host of the Cronicle target {wanted}, which may be a server group or a single server"
        )
    else:
        target["nodes"] = [wanted]
        if "server_groups" not in export.lists and "." not in wanted:
            found.remarks.append(
                f"the job runs on the node named {wanted}; the input does not list server groups, so if "
                f"{wanted} is a group, change the job's target to a label"
            )
    if is_on(event.get("multiplex")):
        target["every_node"] = True
        if whole(event, "stagger"):
            found.remarks.append("stagger is not imported: the job starts on all nodes at once")
    else:
        algo = str(event.get("algo") or "random")
        target["strategy"] = _STRATEGIES.get(algo, "least_loaded")
        if algo not in _STRATEGIES:
            found.remarks.append(
                f"the server selection algorithm {algo} is imported as the strategy least_loaded"
            )
    fields["target"] = target


def _take_concurrency(event: Record, fields: dict[str, Any], found: Found) -> None:
    most = whole(event, "max_children", 1)
    catches_up = is_on(event.get("catch_up"))
    queues = is_on(event.get("queue")) or catches_up
    if most == 0:
        fields["overlap"] = "allow"
    elif most > 1:
        fields["overlap"] = "allow"
        fields["locks"] = [_lock(fields["name"], event, most)]
        if not queues:
            found.remarks.append(f"at most {most} runs execute at once; {_WAITING}")
    elif not queues:
        fields["overlap"] = "skip"
    else:
        length = 0 if catches_up else whole(event, "queue_max")
        fields["overlap"] = "queue_one" if length == 1 else "queue_all"
        if length not in (0, 1, _QUEUE_LIMIT):
            found.remarks.append(
                f"CronCord queues up to {_QUEUE_LIMIT} runs instead of {length}, the event's limit in Cronicle"
            )
    if catches_up:
        fields["misfire"] = {"policy": "run_all", "window_seconds": SECONDS_MAX}
        fields["delivery"] = "at_least_once"
    else:
        fields["misfire"] = {"policy": "skip"}


def _take_category(event: Record, fields: dict[str, Any], found: Found, category: Record) -> None:
    title = str(category.get("title") or event.get("category") or "")
    if title and event.get("category") != "general":
        fields["tags"] = [title[:128]]
    if most := whole(category, "max_children"):
        fields.setdefault("locks", []).append(_lock(f"category-{title}", category, most))
        found.remarks.append(
            f"concurrency in the category {title} is limited to {most}; {_WAITING}"
        )


def _lock(title: str, record: Record, limit: int) -> str:
    """Return a lock with that limit, named after the record's ID if the title is not ASCII."""
    name = title if title.isascii() else f"cronicle-{record.get('id')}"
    name = re.sub(r"[^A-Za-z0-9_.-]+", "-", name).strip("-.") or "job"
    return f"{name[:100]}:{limit}"


def _take_limits(event: Record, fields: dict[str, Any], found: Found) -> None:
    timeout = whole(event, "timeout")
    if timeout:
        fields["timeout_seconds"] = timeout
    retries = whole(event, "retries")
    if retries:
        delay = whole(event, "retry_delay")
        fields["retries"] = {"count": retries, "delay_seconds": delay}
        if delay > Retries().max_delay_seconds:
            fields["retries"]["max_delay_seconds"] = delay
        if timeout:
            found.remarks.append(
                "the timeout applies to each attempt, not to all attempts together"
            )
    limits: dict[str, Any] = {}
    memory = whole(event, "memory_limit")
    if memory:
        limits["memory_bytes"] = memory
        if whole(event, "memory_sustain"):
            found.remarks.append(
                "memory_limit is enforced immediately; memory_sustain is not imported"
            )
    log = whole(event, "log_max_size")
    if log:
        limits |= {
            "log_bytes": min(max(log, _LOG_BYTES_MIN), _LOG_BYTES_MAX),
            "on_limit": "kill",
        }
    if whole(event, "cpu_limit"):
        found.remarks.append(
            "cpu_limit is not imported: use limits.cpu_percent, which throttles the run instead of killing it"
        )
    if limits:
        fields["limits"] = limits


def _chain(export: Export, found: Sequence[Found]) -> None:
    """Convert Cronicle's chains into dependencies of the downstream jobs."""
    by_id = {str(event.get("id")): one for event, one in zip(export.events, found, strict=True)}
    following: dict[str, set[str]] = {}
    """The downstream jobs of each job, by name."""
    for event, own in zip(export.events, found, strict=True):
        for name, on in (("chain", "success"), ("chain_error", "failure")):
            if not event.get(name):
                continue
            other = by_id.get(str(event[name]))
            if other is None or other.refusal:
                own.remarks.append(
                    f"the `{name}` setting is dropped because its target, the event {event[name]}, is not imported"
                )
            elif own.refusal:
                other.remarks.append(
                    f"the upstream event {own.label}, which starts this job on {on}, is not imported"
                )
            elif _leads_to(own.fields["name"], other.fields["name"], following):
                own.remarks.append(
                    f"the `{name}` setting is dropped because chaining to {other.label} would create a cycle"
                )
            else:
                following.setdefault(own.fields["name"], set()).add(other.fields["name"])
                _add_dependency(other.fields.setdefault("after", []), own.fields["name"], on)


def _leads_to(wanted: str, start: str, following: Mapping[str, set[str]]) -> bool:
    """Return whether `wanted` is `start` or is downstream of it."""
    seen = {start}
    waiting = [start]
    while waiting:
        new = following.get(waiting.pop(), set()) - seen
        seen |= new
        waiting += new
    return wanted in seen


def _add_dependency(after: list[dict[str, str]], job: str, on: str) -> None:
    for entry in after:
        if entry["job"] == job:
            entry["on"] = "always"
            return
    after.append({"job": job, "on": on})
