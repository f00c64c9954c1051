"""Clocks that are set back, approvals that come too late, and limits."""

from datetime import timedelta

from croncord.domain.auth.credentials import JobAddress, Link, User
from croncord.domain.calendar_model import CalendarSource, CalendarSpec
from croncord.domain.model import Dependency, Job, Retries, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import GivenSecret
from croncord.state.auth.sessions import EndAllSessions, EndSession, PutLink
from croncord.state.auth.users import PutUser
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.clock import NextTick, RescheduleJobs
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.deliveries import (
    DeliveryResult,
    RecordDeliveries,
    SendReport,
    SendTest,
)
from croncord.state.notifications.timed_alerts import Deadline, RaiseAlarms
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.secrets import Reseal, Resealed
from croncord.state.webhooks import PutJobAddress
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import NOON, Scene, node, scene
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


@scene
def outdated_next_times_are_ignored_when_the_clock_is_set_back() -> Scene:
    """One job was edited and one deleted. A timer is set back twice."""
    cluster = Scene()
    start = cluster.now
    cluster.wait(7200)
    job = cluster.job("edited", expect_within_seconds=60)
    cluster.job("edited", expect_within_seconds=90)
    cluster.finish(cluster.start(cluster.run(cluster.job("no-timer"))), RunState.FAILED)
    ticks = tuple(NextTick(job_id=it, job_version=1, next_due=None) for it in (job.id, "id-gone"))
    for hours in (1, 0):
        cluster.now = start + hours * HOUR
        assert not cluster.do(RescheduleJobs, noticed_at=cluster.now, jobs=ticks).value
        cluster.wait(10)
        cluster.finish(cluster.start(cluster.run(job)))
    return cluster


def add_requester(cluster: Scene) -> None:
    """Create the user of all requests, whose permission a delayed run needs."""
    cluster.do(PutUser, user=User(name="ada", role="admin", password="", created_at=cluster.now))


@scene
def an_approved_delayed_run_keeps_its_time_and_its_version() -> Scene:
    """The approval covers no other request."""
    cluster = Scene()
    add_requester(cluster)
    job, due = cluster.job("deploy", approver="admin"), cluster.now + HOUR / 2
    run, other = cluster.run(job, run_at=due), cluster.run(job, "other")
    cluster.do(DecideApproval, by="user:bob", run_id=run.id, is_approved=True)
    assert cluster.look(run.id).due_at == due
    assert cluster.look(other.id).awaits_approval
    cluster.job("deploy", approver="admin", timeout_seconds=5)
    cluster.now = due
    cluster.do(BeginLaterRuns, run_ids=(run.id,))
    assert cluster.state.open_runs[run.id].job_version == job.version
    return cluster


@scene
def only_a_waiting_run_can_be_approved() -> Scene:
    """One run needs no approval, and the request of the other has expired."""
    cluster = Scene()
    plain = cluster.run(cluster.job("plain"))
    expired = cluster.run(cluster.job("deploy", approver="admin"))
    cluster.conclude(expired, RunState.SKIPPED, Reason.EXPIRED)
    for run in (plain, expired):
        assert cluster.do(DecideApproval, by="user:bob", run_id=run.id, is_approved=True).refusal
    return cluster


@scene
def an_unapproved_run_does_not_miss_a_node_that_is_down() -> Scene:
    cluster = Scene()
    cluster.do(MarkNodes, down=("n3",))
    job = cluster.job("deploy", approver="admin", target=Target(every_node=True))
    cluster.run(job)
    assert len(cluster.state.runs_of_job(job.id)) == 3
    return cluster


@scene
def the_run_of_a_deleted_job_has_no_deadline() -> Scene:
    cluster = Scene()
    run = cluster.start(cluster.run(cluster.job("a", must_end_by="1m")))
    cluster.do(DeleteJob, job_id=run.job_id)
    assert not cluster.do(RaiseAlarms, deadlines=(Deadline(run_id=run.id, at=cluster.now),)).value
    return cluster


@scene
def a_join_does_not_wait_for_an_unrelated_step() -> Scene:
    """Its two upstream jobs have the same upstream job. The second reports after its loss."""
    cluster = Scene()
    run = cluster.run(cluster.job("a"))
    for name in ("left", "right", "unrelated"):
        cluster.job(name, after=(Dependency(job="a"),))
    cluster.finish(cluster.start(run))
    left, right = (cluster.start(*cluster.state.runs_of_job(it)) for it in ("id-left", "id-right"))
    cluster.conclude(right, RunState.LOST, Reason.NODE_DOWN)
    after = Dependency(job="left"), Dependency(job="right")
    join = cluster.job("join", after=after, after_mode="all")
    cluster.finish(left)
    assert cluster.finish(right).reconnected
    assert cluster.state.runs_of_job(join.id)
    return cluster


@scene
def a_user_confirms_the_kill_of_a_lost_run_only_below_level_4() -> Scene:
    """Only the node confirms it. The name is the key of recorded journals."""
    cluster = Scene()
    run = cluster.start(cluster.run(cluster.job("a")))
    cluster.do(RequestKill, run_id=run.id)
    cluster.conclude(run, RunState.LOST, Reason.NODE_DOWN)
    result = RunResult(run_id=run.id, attempt=1, state=RunState.KILLED, finished_at=cluster.now)
    cluster.do(FinishRuns, node=run.node, results=(result,))
    assert not cluster.look(run.id).kill.confirmed_at
    return cluster


@scene
def a_reboot_starts_no_job_that_runs_only_on_join() -> Scene:
    cluster = Scene(node("n1", boot="first"))
    cluster.job("a", target=Target(on_join=True))
    cluster.do(PutNode, node=node("n1", boot="second"))
    assert not cluster.state.open_runs
    return cluster
