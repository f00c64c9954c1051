"""Changes of business days move pending runs, and neither repeat nor lose one."""

import random
from datetime import UTC, date, datetime, time, timedelta
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.calendars import business_calendar, names, needs_dates, read_calendar
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import BusinessDays, Misfire
from croncord.features.calendars.moves import CalendarChange
from croncord.state.calendars import PutCalendar
from tests.support.builders import Cluster
from tests.support.state.snapshots import snapshot_of, through_snapshot

HOLIDAYS = BusinessDays(calendars=("holidays",))


def day(text, hour=9):
    """Return a time in 2027, in which 1 March and 1 February are Mondays."""
    return datetime.fromisoformat(f"2027-{text}T{hour:02}:00Z")


class Bank(Cluster):
    def __init__(self, *schedule, closed=(), **fields):
        super().__init__("n1", now=day("03-01", 0))
        self.close(*closed)
        self.add_job(overlap="allow", **{"business_days": HOLIDAYS, **fields})
        self.edit(schedule=schedule)

    @property
    def job(self):
        return self.state.jobs["id-job"]

    def saving(self, **fields):
        return self.put_job(replace(self.job.spec, **fields), self.job.id)

    def edit(self, **fields):
        assert self.do(self.saving(**fields)).refusal is None

    def closing(self, *dates, name="holidays"):
        spec = CalendarSpec(name=name, dates=tuple(f"2027-{it}" for it in dates))
        moves = CalendarChange(spec, self.now).moves(self.state)
        return PutCalendar(at=self.now, calendar=spec, moves=moves)

    def close(self, *dates, **more):
        assert self.do(self.closing(*dates, **more)).refusal is None

    def go(self, end):
        while self.job.next_due and self.job.next_due <= end:
            self.now = max(self.now, self.job.next_due)
            self.decide()
            for run in self.open_runs():
                self.claim(run)
        self.now = end

    def days(self):
        return sorted(f"{it.nominal_time:%m-%d}" for it in (*self.rows, *self.open_runs()))


def test_new_holiday_moves_the_pending_run():
    bank = Bank("0 9 3B * *")
    bank.close("03-02")
    assert bank.job.next_due == day("03-04")
    bank.go(day("04-30"))
    assert bank.days() == ["03-04", "04-05"]


def test_month_that_ran_is_not_repeated_after_more_changes_and_a_snapshot():
    bank = Bank("0 9 3B * *", "0 9 4 * *")
    bank.go(day("03-03", 12))
    bank.close("03-01", "03-02")
    bank.edit(description="unrelated")
    bank.edit(end_at=day("12-31"))
    bank.state = through_snapshot(bank.state)
    bank.close("03-01", "03-02", "03-05")
    bank.go(day("04-30"))
    assert bank.days() == ["03-03", "03-04", "04-04", "04-05"]
    backfill = Timetable(bank.job, bank.state.calendars).without_moves()
    assert list(backfill.between(day("03-01"), day("03-31"))) == [day("03-04"), day("03-08")]


def test_run_moved_into_the_past_is_missed_and_other_schedules_are_not_replayed():
    bank = Bank("0 9 -1B * *", "0 10 30 * *")
    bank.go(day("03-30", 12))
    bank.close("03-31")
    bank.close("03-31", "04-30")
    bank.go(day("04-29", 12))
    assert bank.days() == ["03-30", "03-30", "04-29"]
    assert [(it.nominal_time, it.state, it.detail) for it in bank.rows] == [
        (day("03-30"), "missed", "a change of business days moved it into the past")
    ]


def test_misfire_policy_catches_up_every_time_that_moved_into_the_past():
    bank = Bank("0 8,9,17 -1B * *", misfire=Misfire(policy="run_all", window_seconds=86400))
    bank.go(day("03-30", 12))
    bank.close("03-31")
    bank.go(day("04-01"))
    assert [it.nominal_time for it in bank.open_runs()] == [day("03-30", h) for h in (8, 9, 17)]


def test_day_that_rolls_onto_a_finished_run_does_not_repeat_it():
    bank = Bank("0 9 * * * roll previous")
    bank.go(day("03-02", 12))
    bank.close("03-03")
    assert bank.job.next_due == day("03-04")


def test_editing_business_days_moves_like_a_calendar_change():
    bank = Bank("0 9 3B * *", closed=["03-01"], business_days=BusinessDays())
    bank.go(day("03-03", 12))
    bank.edit(business_days=HOLIDAYS)
    assert bank.job.next_due == day("04-05")
    bank.go(day("04-04", 12))
    bank.edit(business_days=BusinessDays(week="MON-SAT"))
    bank.go(day("05-10"))
    assert bank.days() == ["03-03", "04-03", "05-04"]


def test_decision_from_before_a_calendar_change_is_made_again():
    bank = Bank("0 9 3B * *")
    bank.now = day("03-03")
    (decision,) = bank.plan().commands
    bank.close("04-01")
    assert bank.do(decision).value == ()
    bank.decide()
    assert (bank.days(), bank.job.next_due) == (["03-03"], day("04-06"))


@pytest.mark.parametrize("command", ["calendar", "job"])
@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda bank: bank.go(day("03-03")),
        lambda bank: bank.edit(timezone="Etc/UTC"),
        lambda bank: bank.close("12-01"),
    ],
)
def test_outdated_command_changes_nothing(command, meanwhile):
    bank = Bank("0 9 3B * *")
    late = bank.closing("03-01") if command == "calendar" else bank.saving(dst="once")
    meanwhile(bank)
    before = snapshot_of(bank.state)
    assert bank.do(late).refusal.code == "behind"
    assert snapshot_of(bank.state) == before


@pytest.mark.parametrize("order", [1, -1])
def test_new_job_and_calendar_change_do_not_miss_each_other(order):
    bank = Bank("0 9 3B * *")
    new_job = bank.put_job(replace(bank.job.spec, name="new"), "id-new")
    first, second = [new_job, bank.closing("03-01")][::order]
    assert bank.do(first).refusal is None
    assert bank.do(second).refusal.code == "behind"


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 60), marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "days", ["3B 4-6 *", "-1B 4-6 *", "1 4-6 * roll previous", "L 4-6 * roll next shift +2"]
)
def test_each_month_has_one_record_under_random_changes(days, seeds):
    for seed in seeds:
        rng, bank = random.Random(seed), Bank(f"0 9 {days}", timezone="America/New_York")
        while bank.now < day("08-01"):
            bank.go(bank.now + timedelta(hours=rng.randrange(1, 72)))
            for _ in range(rng.randint(1, 2)):
                near = (bank.now + timedelta(days=rng.randint(-6, 6)) for _ in range(6))
                bank.close(*(f"{it:%m-%d}" for it in near))
        assert len(bank.days()) == 3, (seed, bank.days())


@pytest.mark.parametrize("kind", ["blackout", "allowed"])
@pytest.mark.parametrize("times", [[], ["12:00-13:00"], ["08:00-12:00"], ["22:00-12:01"]])
@pytest.mark.parametrize(
    "rules",
    [{}, {"weekdays": ["tue"]}, {"dates": ["03-03", "2027-03-08/2027-03-12", "2027-03-09"]}],
)
def test_holiday_is_a_date_whose_noon_is_blocked(kind, times, rules):
    periods = [{"start": "2027-03-19T23:00:00Z", "end": "2027-03-21T23:00:00Z"}]
    fields = {"kind": kind, "times": times, "periods": periods, "timezone": "Pacific/Auckland"}
    spec = read_calendar({"name": "c", **fields, **rules})
    for it in (date(2027, 3, n) for n in range(1, 32)):
        noon = datetime.combine(it, time(12), ZoneInfo(spec.timezone)).astimezone(UTC)
        is_open = names(spec, noon) is (kind == "allowed")
        assert business_calendar("MON-SUN", (spec,)).is_business_day(it) is is_open


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"dates": ("12-25",)}, False),
        ({"dates": ("2028-02-29",)}, False),
        ({"dates": ("2027-02-28", "2028-03-02")}, True),
        ({"weekdays": ("sat",)}, False),
        ({"weekdays": ("sat",), "dates": ("2026-12-25",)}, True),
        ({"kind": "allowed", "dates": ("2026-12-23",)}, True),
    ],
)
def test_calendar_needs_dates_if_it_has_none_in_twelve_months(fields, expected):
    assert needs_dates(CalendarSpec(name="c", **fields), date(2027, 3, 1)) is expected
