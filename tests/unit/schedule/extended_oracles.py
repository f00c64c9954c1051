"""Generated comparisons with systemd-analyze, numpy and dateutil.

Each function yields one `(verdict, case)` per case. A verdict other than DIFFERENT names an
agreement or an understood difference.
"""

import os
import re
import subprocess
from datetime import UTC, datetime, time, timedelta
from importlib import resources
from unittest.mock import patch

import numpy as np
from dateutil import rrule

from croncord.schedule import (
    POLICIES,
    BusinessCalendar,
    compile_schedule,
    next_times,
    parse_week,
    reading_notes,
    zone_info,
)
from croncord.schedule.explain import explain
from tests.support.prerequisites import require

SAME, DIFFERENT = "same times", "different"
NAMES = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]
CLOCK_CHANGES = {
    "UTC": ["2028-02-29T00:00Z", "2027-12-31T23:00Z"],
    "Asia/Kolkata": ["2027-02-28T18:00Z", "2027-04-30T18:00Z"],
    "Europe/Berlin": ["2027-03-28T01:00Z", "2027-10-31T01:00Z"],
    "America/New_York": ["2027-03-14T07:00Z", "2027-11-07T06:00Z"],
    "America/Santiago": ["2027-04-04T03:00Z", "2027-09-05T04:00Z"],
    "Africa/Cairo": ["2027-04-29T22:00Z", "2027-10-28T21:00Z"],
    "Australia/Lord_Howe": ["2027-04-03T15:00Z", "2027-10-02T15:30Z"],
}
ROLLS = {
    "next": "following",
    "previous": "preceding",
    "next-in-month": "modifiedfollowing",
    "previous-in-month": "modifiedpreceding",
}


def zone_and_start(random):
    tz = random.choice(list(CLOCK_CHANGES))
    change = datetime.fromisoformat(random.choice(CLOCK_CHANGES[tz]))
    reach = random.choice([7200, 3 * 86400, 200 * 86400])
    return tz, change - timedelta(seconds=random.randint(-reach // 4, reach))


def exists(wall, zone):
    return wall.replace(tzinfo=zone).astimezone(UTC).astimezone(zone).replace(tzinfo=None) == wall


def instants(walls, tz, dst):
    """Apply a DST policy to the wall times of a fixed schedule, using only zoneinfo."""
    zone, found = zone_info(tz), set()
    for wall in walls:
        at = wall
        while dst in {"cron", "once"} and not exists(at, zone):
            at = at.replace(second=0) + timedelta(minutes=1)
        if exists(at, zone):
            folds = (0, 1) if dst == "every" else (0,)
            found |= {at.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in folds}
    return sorted(found)


def compare(expr, tz, dst, after, days, walls, **options):
    until = after + timedelta(days=days)
    expected = [at for at in instants(walls, tz, dst) if after < at <= until]
    actual = compile_schedule(expr, tz, dst, anchor=after, **options).between(after, until, 10**6)
    explain(expr), reading_notes(expr)
    verdict = DIFFERENT if actual != expected else SAME if actual else "both without times"
    return verdict, (
        expr,
        tz,
        dst,
        str(after),
        [str(at) for at in sorted({*actual} ^ {*expected})[:3]],
    )


def against_numpy(random, count):
    dates = np.arange("2024-01-01", "2032-01-01", dtype="datetime64[D]")
    months = np.unique(dates.astype("datetime64[M]"))
    weeks = {
        "MON-FRI": "1111100",
        "SUN-THU": "1111001",
        "MON-SAT": "1111110",
        "SAT-WED": "1110011",
        "TUE,FRI": "0100100",
        "MON-SUN": "1111111",
    }
    for _ in range(count):
        tz, after = zone_and_start(random)
        week = random.choice(list(weeks))
        closure = after.date() + timedelta(days=random.randint(-60, 60))
        holidays = frozenset(random.sample(dates.tolist(), random.choice([0, 80, 600]))) | {
            closure + timedelta(days=n) for n in range(random.choice([0, 10, 70]))
        }
        calendar = np.busdaycalendar(weeks[week], sorted(holidays))
        fields, days = numpy_base(random, dates, months, calendar)
        clock = time(random.choice([0, 1, 2, 9, 23]), random.choice([0, 15, 45]))
        expr = f"{clock.minute} {clock.hour} {fields}"
        if random.random() < 0.3:
            n, start = random.randint(1, 5), np.datetime64(closure)
            unit, periods = random.choice(
                [
                    ("days", days - start),
                    ("weeks", (days - start + closure.weekday()).astype(int) // 7),
                    ("months", days.astype("datetime64[M]") - start.astype("datetime64[M]")),
                ]
            )
            expr += f" every {n} {unit} from {start}"
            days = days[(periods.astype(int) % n == 0) & (days >= start)]
        if random.random() < 0.6:
            roll = random.choice(list(ROLLS))
            expr += f" roll {roll}"
            days = np.busday_offset(days, 0, ROLLS[roll], busdaycal=calendar)
        if random.random() < 0.5:
            n = random.choice([1, -1]) * random.choice([1, 2, 4, 25, 60])
            expr += f" shift {n:+}"
            days = np.busday_offset(days, n, "backward" if n > 0 else "forward", busdaycal=calendar)
        walls = [datetime.combine(day, clock) for day in days.tolist() if 2026 <= day.year <= 2029]
        business = BusinessCalendar(parse_week(week), holidays.__contains__)
        yield compare(expr, tz, random.choice(POLICIES), after, 400, walls, business=business)


def numpy_base(random, dates, months, calendar):
    kind, weekday = random.random(), random.choice(NAMES)
    if kind < 0.3:
        day = random.choice([1, 2, 15, 28, 30, 31])
        return f"{day} * *", dates[(dates - dates.astype("datetime64[M]")).astype(int) == day - 1]
    if kind < 0.4:
        column, days = "*", dates
    elif kind < 0.5:
        column, days = "B", dates[np.is_busday(dates, busdaycal=calendar)]
    else:
        a, b = sorted(random.choices(range(1, 25), k=2))
        column, numbers = random.choice(
            [
                (f"{a}B", [a]),
                (f"-{a}B", [-a]),
                (f"{a}B,-{b}B", [a, -b]),
                (f"{a}B-{b}B", range(a, b + 1)),
                (f"-{b}B--{a}B", range(-b, 1 - a)),
            ]
        )
        found = [
            np.busday_offset(months + int(n < 0), n - (n > 0), "forward", busdaycal=calendar)
            for n in numbers
        ]
        days = np.concatenate([it[it.astype("datetime64[M]") == months] for it in found])
    if random.random() < 0.3:
        return f"{column} * {weekday}", days[np.is_busday(days, weekday)]
    return f"{column} * *", days


def random_rule(random):
    def some(values):
        return ",".join(map(str, random.sample(values, random.randint(1, 3))))

    freq = random.choice(["DAILY", "WEEKLY", "MONTHLY", "YEARLY"])
    weekdays = names = [name[:2].upper() for name in NAMES]
    if freq in {"MONTHLY", "YEARLY"} and random.random() < 0.5:
        weekdays = [f"{n}{name}" for name in names for n in (1, 2, 5, -1, -5)]
    parts = [
        (1, f"FREQ={freq}"),
        (0.5, f"INTERVAL={random.choice([2, 3, 5, 14])}"),
        (0.3, f"WKST={random.choice(names)}"),
        (0.5, f"BYDAY={some(weekdays)}"),
        (0.25, f"BYMONTH={some(range(1, 13))}"),
        (0.25, f"BYMONTHDAY={some([1, 13, 28, 29, 30, 31, -1, -2, -31])}"),
        (0.2 * (freq == "YEARLY"), f"BYWEEKNO={some([1, 2, 20, 52, 53, -1])}"),
        (0.2 * (freq == "YEARLY"), f"BYYEARDAY={some([1, 60, 365, 366, -1, -366])}"),
        (
            0.5,
            random.choice(
                [
                    f"BYSETPOS={some([1, 2, 3, -1, -2])}",
                    f"BYHOUR={some([0, 1, 2, 12, 23])};BYMINUTE={some([0, 15, 45])}",
                ]
            ),
        ),
    ]
    return ";".join(part for chance, part in parts if random.random() < chance)


def dateutil_walls(rule, start, tz):
    # Plain dateutil searches up to MAXYEAR for a rule that never matches.
    with patch("datetime.MAXYEAR", 2033):
        found = rrule.rrulestr(rule, dtstart=start.replace(tzinfo=zone_info(tz)))
        return [at.replace(tzinfo=None) for at in found if at.year > 2025]


def against_dateutil(random, count):
    for _ in range(count):
        tz, after = zone_and_start(random)
        day = after.date() - timedelta(
            days=random.randint(-5, random.choice([5, 5, 400, 400, 25000]))
        )
        start = datetime.combine(
            day, time(random.choice([0, 1, 2, 23]), 15, random.choice([0, 30]))
        )
        rule, end = random_rule(random), random.random()
        if end < 0.25 and start.year > 1970:
            rule += f";COUNT={random.choice([1, 2, 7, 100, 5000])}"
        elif end < 0.5:
            rule += f";UNTIL={after + timedelta(hours=random.randint(0, 9000)):%Y%m%dT%H%M%SZ}"
        walls = dateutil_walls(rule, start, tz)
        expr = (
            f"@rrule DTSTART{random.choice(['', f';TZID={tz}'])}:{start:%Y%m%dT%H%M%S} RRULE:{rule}"
        )
        dst = random.choice(POLICIES)
        verdict, case = compare(expr, tz, dst, after, 1100, walls)
        if verdict == DIFFERENT and "WEEKLY" in rule and "BYSETPOS" in rule:
            second_week = start.replace(tzinfo=UTC) + timedelta(days=8)
            uncounted = re.sub(r";COUNT=\d+", "", rule)
            walls = dateutil_walls(uncounted, start, tz)
            rest = compare(
                expr.replace(rule, uncounted), tz, dst, max(after, second_week), 1100, walls
            )
            if rest[0] != DIFFERENT:
                verdict = "dateutil counts BYSETPOS from DTSTART in the first week"
        yield verdict, case


def random_event(random):
    """Return an event in which `<…>` marks the optional end of a range with a step."""

    def field(low, high, star):
        def item():
            a, b = sorted(random.choices(range(low, high + 1), k=2))
            end = {28: "", 32: "", 2032: "", 3: "<..23>"}.get(high, f"<..{high}>")
            step = random.choice([1, 2, 3, 7])
            return random.choice(
                [f"{a}", f"{b:02}", f"{a}..{b}", f"{a}..{b}/{step}", f"{a}{end}/{step}"]
            )

        return (
            "*"
            if random.random() < star
            else ",".join(item() for _ in range(random.choice([1, 1, 2])))
        )

    if random.random() < 0.05:
        return random.choice(
            [
                "minutely",
                "hourly",
                "Daily",
                "weekly",
                "monthly",
                "quarterly",
                "semi-annually",
                "yearly",
                "@1900000000",
            ]
        )
    a, b = (NAMES[n] for n in sorted(random.choices(range(7), k=2)))
    year = random.choice(["", "*-", f"{field(2026, 2032, 0)}-", f"{field(26, 32, 0)}-"])
    day = random.choice([f"-{field(1, 31, 0.3)}", f"~{field(1, 28, 0)}", "-31", "~1"])
    second = random.choice(["", "", f":{field(0, 59, 0.1)}"])
    parts = [
        (0.3, random.choice([a, f"{a}..{b}", f"{a}-{b}", f"{b},{a}".lower()])),
        (0.5, f"{year}{field(1, 12, 0.6)}{day}"),
        (
            1,
            f"{field(0, random.choice([3, 23]), 0.2)}:{random.choice(['00', '15', field(0, 59, 0.1)])}{second}",
        ),
        (0.15, random.choice(list(CLOCK_CHANGES))),
    ]
    return " ".join(part for chance, part in parts if random.random() < chance)


def systemd_times(event, tz, after):
    """Return the next five times, or systemd's error message."""
    zones = str(resources.files("tzdata") / "zoneinfo")
    done = subprocess.run(
        [
            require("systemd-analyze"),
            "calendar",
            f"--base-time=@{after.timestamp():.0f}",
            "--iterations=5",
            event,
        ],
        env={"PATH": os.environ["PATH"], "TZ": tz, "TZDIR": zones},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        return done.stderr
    times = re.findall(r"(?m)(?:elapse|#\d|UTC\)): \w+ (\S+ \S+) UTC$", done.stdout)
    return [datetime.fromisoformat(f"{it}Z") for it in times]


def differ_only_in_repeated_times(actual, expected, zone):
    end = min(actual[-1], expected[-1])
    local = [at.astimezone(zone) for at in {*actual} ^ {*expected} if at <= end]
    return {at.replace(fold=0).utcoffset() > at.replace(fold=1).utcoffset() for at in local} == {
        True
    }


def against_systemd(random, count):
    for _ in range(count):
        marked, (tz, after) = random_event(random), zone_and_start(random)
        event = re.sub(r"<.*?>", "", marked)
        expected = systemd_times(event, tz, after)
        expr = f"@oncalendar {event}"
        actual = next_times(expr, tz, after, 5, "skip")
        explain(expr), reading_notes(expr)
        zone = zone_info(next((it for it in CLOCK_CHANGES if event.endswith(it)), tz))
        if isinstance(expected, str):
            verdict = "systemd rejects it" if "parse" in expected else "systemd fails to compute it"
        elif actual == expected:
            verdict = SAME if actual else "both without times"
        elif after.astimezone(zone).fold and expected == next_times(expr, tz, after, 5, "every"):
            verdict = "systemd runs in a repeated hour if asked within it"
        elif "~" in event and differ_only_in_repeated_times(actual, expected, zone):
            verdict = "with ~, systemd misses the first occurrence of a repeated hour"
        elif actual == systemd_times(re.sub("[<>]", "", marked), tz, after):
            verdict = "systemd loses a time after a step without an end"
        else:
            verdict = DIFFERENT
        local = [] if isinstance(expected, str) else sorted({*actual} ^ {*expected})
        yield (
            verdict,
            (event, tz, str(after), [(str(at.astimezone(zone)), at in actual) for at in local[:2]]),
        )
