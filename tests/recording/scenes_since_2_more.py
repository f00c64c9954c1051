"""More of what came with level 2: clocks that are set back, approval that comes too late, bounds."""

from datetime import timedelta

from croncord.domain.auth.credentials import JobAddress, Link
from croncord.domain.calendar_model import CalendarSource, CalendarSpec
from croncord.domain.model import Dependency, Job, Retries, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import GivenSecret
from croncord.state.auth.sessions import EndAllSessions, EndSession, PutLink
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.clock import NextTick, RescheduleJobs
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.deliveries import (
    DeliveryResult,
    RecordDeliveries,
    SendReport,
    SendTest,
)
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.secrets import Reseal, Resealed
from croncord.state.webhooks import PutJobAddress
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import NOON, Scene, scene
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_runs import lost

HOUR = timedelta(hours=1)


def _set_back(told: Scene, *jobs: Job, **fields) -> None:
    """Have the leader work out the next ticks of jobs anew."""
    ticks = []
    for job in jobs:
        known = told.state.jobs.get(job.id, job)
        due = told.now + timedelta(minutes=1)
        ticks.append(NextTick(job_id=job.id, job_version=known.version, next_due=due, done=(due,)))
    told.do(RescheduleJobs, **{"noticed_at": told.now, "jobs": tuple(ticks), **fields})


@scene
def the_clock_is_set_back() -> Scene:
    """What was decided for a time that is to come again is taken back; what goes on is counted anew."""
    told = listened("chat", "gone")
    told.wait(3600)
    job = told.job("a", overlap="allow", expect_within_seconds=600)
    again = told.job("again", overlap="allow", retries=Retries(count=3, delay_seconds=60))
    later = told.run(job, "later", run_at=told.now + 2 * HOUR)
    for _ in range(2):
        told.tick(job)
    told.finish(told.start(told.tick(job)))
    told.start(told.run(job, "going"))
    told.finish(told.start(told.run(again)), RunState.FAILED)
    told.wait(-3600)
    told.job("new")
    _set_back(told, job, term=0)
    _set_back(told, job, again, told.job("new"))
    _set_back(told, job)
    told.wait(-1800)
    _set_back(told, job, noticed_at=told.now + HOUR)
    told.tick(job)
    told.wait(3 * 3600)
    told.do(BeginLaterRuns, run_ids=(later.id,))
    return told


@scene
def approval_comes_too_late() -> Scene:
    """The same word twice is one; another one after it, or after the time for it, is refused."""
    told = listened("chat")
    asked = {"environment": {"DAYS": "7"}, "secrets": (GivenSecret(name="KEY", sealed=b"x"),)}
    told.job("quiet", approver="admin", notify=Notify(muted=True))
    told.run(told.state.job_named("quiet"))
    job = told.job("a", approver="operator", overlap="allow")
    for key, words in (("yes", (True, True, False)), ("no", (False, False, True)), ("late", ())):
        run = told.run(job, key, **asked)
        for is_approved in words:
            told.do(DecideApproval, by="user:bob", run_id=run.id, is_approved=is_approved)
    told.assign(run, "n1")
    told.now = run.approval.until
    told.do(DecideApproval, by="user:bob", run_id=run.id, is_approved=True)
    return told


@scene
def runs_for_later_have_bounds() -> Scene:
    """So many of a job wait for their time; without a node they are missed, in a pause skipped."""
    told = Scene()
    job = told.job("a", overlap="allow")
    then = told.now + HOUR
    runs = [told.run(job, str(number), run_at=then) for number in range(100)]
    told.do(TriggerRun, job_id=job.id, run_id="one too many", run_at=then)
    nowhere = told.job("nowhere", target=Target(every_node=True, labels={"zone": "none"}))
    missed = told.run(nowhere, run_at=then)
    told.now = then
    told.do(BeginLaterRuns, run_ids=(runs[0].id, missed.id))
    told.do(BeginLaterRuns, term=0, run_ids=(runs[1].id,))
    told.do(PauseCluster, paused=True)
    told.do(BeginLaterRuns, run_ids=(runs[1].id,))
    return told


@scene
def flows_that_do_not_go_on() -> Scene:
    """From what succeeded or is open; and a job that waits for a failure when nothing failed."""
    told = Scene()
    first = told.job("a", overlap="allow")
    both = (Dependency(job="a", on="failure"),)
    told.job("b", after=both, after_mode="all", schedule=("@manual",))
    done = told.finish(told.start(told.run(first)))
    alone = told.job("alone")
    failed = told.finish(told.start(told.run(alone)), RunState.FAILED)
    for job, run in ((first, done), (first, told.run(first, "open")), (alone, failed)):
        wanted = {"failed_run": run.id, "flow": run.flow_id, "nominal_time": run.nominal_time}
        told.do(ContinueFlow, job_id=job.id, **wanted)
    return told


@scene
def everybody_has_to_sign_in_again() -> Scene:
    """Cookies and links are worthless; of sessions that ended long ago the last thousand are known."""
    told = Scene()
    told.begin_with(ended_sessions={f"session {number}": NOON for number in range(1002)})
    told.wait(60)
    told.do(EndSession, session="one more", until=told.now + HOUR)
    link = Link(sha256="x", purpose="signin", expires_at=told.now + HOUR)
    told.do(PutLink, link=link)
    told.do(EndAllSessions, session_key=b"another key")
    return told


@scene
def addresses_are_sealed_anew_and_bounded() -> Scene:
    """The address of a calendar is sealed as others are; a job has so many secret addresses."""
    told = Scene()
    source = CalendarSource(shown="x", sealed=b"old", key_id="key", read_at=NOON, next_at=NOON)
    told.do(PutCalendar, calendar=CalendarSpec(name="freeze"), source=source)
    told.do(PutCalendar, calendar=CalendarSpec(name="plain"))
    values = (Resealed(name="calendar:freeze", old=b"old", new=b"new"),)
    told.do(Reseal, key_id="another", values=values)
    job = told.job("a")
    for number in range(51):
        made = JobAddress(
            id=f"{number}", name=f"{number}", sha256="0", created_at=NOON, created_by="user:ada"
        )
        told.do(PutJobAddress, job_id=job.id, made=made)
    return told


@scene
def a_job_is_deleted_whose_lost_run_may_go_on() -> Scene:
    """Its end is asked for, should its node come back with it."""
    told = Scene()
    job = told.job("a", overlap="allow")
    lost(told, "silent")
    told.tick(job, state=RunState.SKIPPED, reason=Reason.PAUSED)
    told.do(DeleteJob, job_id="id-a", kill=True)
    return told


@scene
def a_notice_is_given_up() -> Scene:
    """After a day and so many tries; a report of a leader whose term has ended is none."""
    told = listened("chat")
    told.do(SendTest, delivery_id="sent", channel="chat")
    for _ in range(21):
        told.wait(2 * 3600)
        result = DeliveryResult(delivery_id="sent", at=told.now, error="500", reached=True)
        told.do(RecordDeliveries, results=(result,))
    told.do(SendReport, term=0, due=told.now, text="the week")
    return told
