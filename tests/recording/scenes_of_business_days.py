"""Business calendars."""

from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.model import BusinessDays, MovedTimes
from croncord.state.business_days import JobMove
from croncord.state.calendars import DeleteCalendar, PutCalendar
from croncord.state.jobs import PutJob
from tests.recording.scene import Scene, at, scene


@scene
def calendar_change_moves_a_job() -> Scene:
    """Commands that lack a move, or were computed from the earlier calendar, are rejected."""
    cluster = Scene()
    holidays = CalendarSpec(name="holidays", dates=("11-25",))
    cluster.do(PutCalendar, calendar=holidays)
    days = BusinessDays(calendars=("holidays",))
    job = cluster.job("payroll", schedule=("0 9 -1B * *",), business_days=days)
    move = JobMove(
        job_id=job.id,
        job_version=job.version,
        due=job.next_due,
        calendar_revision=0,
        next_due=at(-3600),
        moved=MovedTimes(until=cluster.now, overdue=(at(-3600),)),
    )
    for moves in ((), (move,), (move,)):
        cluster.do(PutCalendar, calendar=holidays, moves=moves)
    for revision in (0, 1):
        cluster.decide(job, due=at(-3600), next_due=at(3600), calendar_revision=revision)
    spec = replace(job.spec, business_days=BusinessDays())
    current = replace(move, due=at(3600), calendar_revision=1)
    for each in (move, current):
        cluster.do(PutJob, job_id=job.id, spec=spec, next_due=each.next_due, move=each)
        cluster.do(DeleteCalendar, name="holidays")
    return cluster
