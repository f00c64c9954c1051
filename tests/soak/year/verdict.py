"""Compares the diary with what the scripts did, the history, the open problems and the messages."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from tests.soak.year.diary import DAY, HOUR, MINUTE, Diary, Problem, Run, local
from tests.soak.year.jobs import JOBS

ON_TIME_SECONDS = 30
"""A later start is a misfire."""
RETENTION_DAYS, SPARED_RUNS, TOTALS_DAYS = 90, 5, 400
STATES = ("succeeded", "failed", "timed_out", "lost", "missed", "killed", "skipped")
PROMPT_SECONDS = 21 * MINUTE
"""A chat's combined update waits 10 minutes, and the clock stops after 11 and 20."""
CHANNEL_ALERT_SECONDS = 11 * MINUTE
"""A webhook hears of another channel's failure after 9 minutes, and the clock stops after 11."""
END_SECONDS = 62 * MINUTE
REMINDER_SECONDS = DAY + HOUR + MINUTE
"""While a problem is open, the clock stops every hour."""


@dataclass
class Activity:
    """One execution of a script, as it has recorded it."""

    job: str
    started: float
    ended: float | None = None
    result: str = "unfinished"


class Message(NamedTuple):
    at: float
    channel: str
    body: dict


@dataclass
class Observations:
    activity: list[Activity] = field(default_factory=list)
    histories: dict[float, list[dict]] = field(default_factory=dict)
    """The retained run records, by the time of the request."""
    totals: dict[float, dict[str, list[dict]]] = field(default_factory=dict)
    """Each job's days, by the midnight just before which they were read."""
    problems: dict[float, list[dict]] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    samples: dict[int, NamedTuple] = field(default_factory=dict)


def read_activity(text: str) -> list[Activity]:
    found, running = [], {}
    for job, at, pid, what in map(str.split, text.splitlines()):
        if what == "start":
            found.append(Activity(job, float(at)))
            running[pid] = found[-1]
        elif activity := running.pop(pid, None):
            activity.ended, activity.result = float(at), "succeeded" if what == "0" else "failed"
    return found


def differences(diary: Diary, seen: Observations) -> Iterator[str]:
    for check in (scripts, history, totals, open_problems, webhook, chat):
        yield from (f"{check.__name__}: {it}" for it in check(diary, seen))


def summary(diary: Diary, seen: Observations) -> str:
    channels = Counter(it.channel for it in seen.messages)
    return (
        f"{len(diary.runs)} runs, {len(seen.activity)} executions of scripts, "
        f"{sum(it.begins < diary.ends for it in diary.problems)} problems, "
        f"{channels['chat']} chat messages, {channels['webhook']} webhook events"
    )


def _pairs(expected: list[tuple], found: list[tuple]) -> Iterator[tuple]:
    """Match `(time, key, value)` by key and time. Yield the time, key and both values, or None."""
    unmatched: dict[object, list[tuple]] = {}
    for at, key, value in found:
        unmatched.setdefault(key, []).append((at, value))
    for at, key, value in expected:
        candidates = unmatched.get(key, [])
        match = next((it for it in candidates if 0 <= it[0] - at <= ON_TIME_SECONDS), None)
        if match:
            candidates.remove(match)
        yield at, key, value, match and match[1]
    for key, rest in unmatched.items():
        yield from ((at, key, None, value) for at, value in rest)


def _mismatches(diary: Diary, expected: list[tuple], found: list[tuple]) -> Iterator[str]:
    for at, key, wanted, got in _pairs(expected, found):
        if wanted != got:
            yield f"{key} on {diary.label(at)}: expected {wanted}, found {got}"


def _time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def scripts(diary: Diary, seen: Observations) -> Iterator[str]:
    """Each script ran on time, once, and with the expected result."""
    expected = [(it.starts, run.job, it.result) for run in diary.runs for it in run.attempts]
    return _mismatches(diary, expected, [(it.started, it.job, it.result) for it in seen.activity])


def history(diary: Diary, seen: Observations) -> Iterator[str]:
    """The history has the runs that retention keeps, and no others."""

    def expected(run: Run) -> tuple:
        is_started = run.attempts and run.job != "nas-backup"
        details = (run.trigger, len(run.attempts)) if is_started else ()
        return run.due, run.job, (run.state, *details)

    def recorded(run: dict) -> tuple:
        is_started = run["started_at"] and run["job"] != "nas-backup"
        details = (run["trigger"], run["attempt"]) if is_started else ()
        return _time(run["nominal_time"]), run["job"], (run["state"], *details)

    for now, records in seen.histories.items():
        past, cutoff = [it for it in diary.runs if it.due < now], now - RETENTION_DAYS * DAY
        started = {
            job.name: [it for it in past if it.job == job.name and it.attempts] for job in JOBS
        }
        kept = [it for it in past if it.due > cutoff or it in started[it.job][-SPARED_RUNS:]]
        for at, job, wanted, got in _pairs([*map(expected, kept)], [*map(recorded, records)]):
            is_about_to_expire = wanted is None and cutoff - 2 * DAY < at <= cutoff
            if wanted != got and not is_about_to_expire:
                what = f"{job} of {diary.label(at)}, read on {diary.label(now)}"
                yield f"{what}: expected {wanted}, found {got}"
        yield from _wrong_start_times(diary, seen.activity, records)


def _wrong_start_times(
    diary: Diary, activity: list[Activity], records: list[dict]
) -> Iterator[str]:
    starts = {job.name: [it.started for it in activity if it.job == job.name] for job in JOBS}
    for run in records:
        if run["started_at"] and run["job"] != "nas-backup":
            at = _time(run["started_at"])
            if not any(abs(it - at) < ON_TIME_SECONDS for it in starts[run["job"]]):
                yield f"{run['job']} is recorded as started on {diary.label(at)}, but did not start"


def totals(diary: Diary, seen: Observations) -> Iterator[str]:
    """The daily totals count every run, also after retention has deleted it."""
    for until, by_job in seen.totals.items():
        first = str(local(until - (TOTALS_DAYS - 1) * DAY).date())
        runs = (it for it in diary.runs if it.due < until)
        expected = Counter((it.job, str(local(it.due).date()), it.state) for it in runs)
        days = [(job, day) for job, its in by_job.items() for day in its]
        found = Counter({(job, day["date"], it): day[it] for job, day in days for it in STATES})
        for key in sorted(expected | found):
            if key[1] >= first and expected[key] != found[key]:
                yield f"{' '.join(key)}: expected {expected[key]}, found {found[key]}"


def open_problems(diary: Diary, seen: Observations) -> Iterator[str]:
    for now, listed in seen.problems.items():
        current = (it for it in diary.problems if it.begins <= now < it.ends)
        expected = sorted((it.kind, it.name, it.acknowledged <= now) for it in current)
        found = sorted((it["kind"], it["name"], bool(it["acknowledged_at"])) for it in listed)
        if expected != found:
            yield f"{diary.label(now)}: expected {expected}, found {found}"


def webhook(diary: Diary, seen: Observations) -> Iterator[str]:
    """A webhook gets one event for each failed run, each other alert and each recovery."""
    failed = (it for it in diary.runs if it.state == "failed")
    events = [(it.attempts[-1].starts, it.job, "failure") for it in failed]
    for it in diary.problems:
        if it.kind == "channel":
            events.append((it.begins + CHANNEL_ALERT_SECONDS, None, "cluster_problem"))
            events.append((it.ends, None, "cluster_recovery"))
            continue
        if it.kind == "late":
            events.append((it.begins, it.name, "late"))
        elif _is_of_outage(diary, it):
            events.append((it.begins, it.name, "missed"))
        elif diary.incident("hang", it.begins):
            events.append((it.begins, it.name, "failure"))
        events.append((it.ends, it.name, "recovery"))
    expected = [
        (at, f"{event} of {job}", "an event") for at, job, event in events if at < diary.ends
    ]
    found = [
        (at, f"{body['event']} of {(body['job'] or {}).get('name')}", "an event")
        for at, channel, body in seen.messages
        if channel == "webhook"
    ]
    return _mismatches(diary, expected, found)


def _is_of_outage(diary: Diary, problem: Problem) -> bool:
    return bool(diary.incident("server", problem.begins - 1))


class Mention(NamedTuple):
    at: float
    job: str
    is_end: bool


def _mentions(message: Message) -> list[Mention]:
    headline, *lines = message.body["text"].splitlines()
    has_lead_ended = any(re.match("The problem (has already )?ended", it) for it in lines)
    statements, section = [(headline, has_lead_ended or "recovered" in headline)], ""
    for line in lines:
        if line.startswith("- "):
            statements.append((line.partition(":")[0], section.lower().endswith("ended:")))
        else:
            section = line
    found = {
        it.name: Mention(message.at, it.name, is_end)
        for words, is_end in statements
        for it in JOBS
        if it.name in words
    }
    return list(found.values())


def chat(diary: Diary, seen: Observations) -> Iterator[str]:
    """A chat gets each problem's alert, reminders until its acknowledgment, its end, and no more."""
    messages = [it for it in seen.messages if it.channel == "chat"]
    mentions = [it for message in messages for it in _mentions(message)]
    explained = set()
    for problem in diary.problems:
        if problem.kind == "channel" or problem.begins > diary.ends:
            continue
        what = f"the problem of {problem.name} since {diary.label(problem.begins)}"
        failing = diary.incident("chat", problem.begins)
        alert_by = (failing.ends if failing else problem.begins) + PROMPT_SECONDS
        end_by = problem.ends + (REMINDER_SECONDS if _is_of_outage(diary, problem) else END_SECONDS)
        quiet_from = min(problem.acknowledged, problem.ends + ON_TIME_SECONDS, diary.ends)
        own = [it for it in mentions if it.job == problem.name]
        alerts = [it for it in own if problem.begins <= it.at <= quiet_from and not it.is_end]
        ends = [it for it in own if problem.ends <= it.at <= end_by and it.is_end]
        explained.update(alerts, ends[:1])
        times = [it.at for it in (*alerts, *ends)]
        if min(times, default=diary.ends) > alert_by:
            yield f"{what} was not announced in time"
        elif any(
            b - a > REMINDER_SECONDS
            for a, b in pairwise(sorted([*times, quiet_from]))
            if b <= quiet_from
        ):
            yield f"{what} lacks a daily reminder"
        if not ends and end_by < diary.ends:
            yield f"the end of {what} was not announced in time"
    for it in messages:
        if not _mentions(it) or not explained.issuperset(_mentions(it)):
            yield f"needless message on {diary.label(it.at)}: {it.body['text'].splitlines()[0]}"
