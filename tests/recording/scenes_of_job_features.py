"""Parameters, files, workflows, approvals, webhooks, channels of teams, and the feature level."""

from datetime import timedelta

import msgspec

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.calendar_model import CalendarSource, CalendarSpec, Period
from croncord.domain.model import Dependency, Job, Limits, Parameter, Retries, SavedView, Target
from croncord.domain.notifications.model import Notify, NotifySettings, ReportPlan, Route
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import GivenSecret, LogInfo, Run, RunFiles
from croncord.state.calendars import PutCalendar, RecordCalendar
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.heartbeats import ReportRun
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.channels import (
    DeleteChannel,
    PutChannel,
    SetNotifySettings,
    SetPublicUrl,
)
from croncord.state.notifications.deliveries import (
    DeliveryResult,
    RecordDeliveries,
    SendReport,
    SendTest,
)
from croncord.state.notifications.timed_alerts import Deadline, RaiseAlarms, UnusualRun
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.claims import Claim
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.trials import TryJob
from croncord.state.saved_views import PutView
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import NOON, Scene, at, node, scene
from tests.recording.scenes_of_jobs import webhook
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_runs import lost


@scene
def the_next_level() -> Scene:
    """It is raised when all nodes know it, and not while somebody holds it; it is never lowered."""
    told = Scene(node("n1", version="99", level=99), node("n2", version="99"))
    told.do(RaiseLevel, level=99)
    told.do(PutNode, node=node("n2", version="99", level=99))
    for asked in ("hold-level", "release-level"):
        view = SavedView(listing="jobs", name="level", query=f"{asked} user:ada")
        told.do(PutView, by="cluster", view=view)
        told.do(RaiseLevel, level=99)
    told.do(RaiseLevel, level=1)
    return told


@scene
def some_receivers_have_a_notice() -> Scene:
    """Who is left and who refused it is kept; what nobody heard waits for its channel only."""
    told = listened("mail")
    told.do(SendTest, delivery_id="sent", channel="mail")
    said = {"delivery_id": "sent", "error": "450", "reached": True}
    for fields in (
        {"error": "nobody there", "reached": False},
        {"left": ("a@x", "b@x"), "refused": "not taken for c@x: 550"},
        {"left": ("a@x",)},
        {"error": "", "refused": "not taken for a@x: 550"},
    ):
        result = DeliveryResult(**{**said, "at": told.now, **fields})
        told.do(RecordDeliveries, results=(result,))
        told.wait(60)
    return told


@scene
def notices_of_some_jobs_go_elsewhere() -> Scene:
    """By tag and by the beginning of the name; each success is told if that is wished."""
    told = listened("chat", "dba", "etl")
    routes = (Route(tag="db", channels=("dba", "etl")), Route(prefix="load", channels=("etl",)))
    for channels in (("gone",), ("chat",)):
        odd = Route(tag="x", channels=channels)
        rule = NotifySettings(channels=("chat",), routes=(*routes, odd), on=("success", "failure"))
        told.do(SetNotifySettings, settings=rule)
    told.do(DeleteChannel, name="dba")
    for name, fields in (
        ("load", {"tags": ("db",)}),
        ("loading", {}),
        ("other", {}),
        (
            "own",
            {"tags": ("db",), "notify": Notify(channels=("chat",), on=("recovery", "failure"))},
        ),
    ):
        job = told.job(name, **fields)
        for state in (RunState.FAILED, RunState.SUCCEEDED, RunState.SUCCEEDED):
            told.finish(told.start(told.run(job)), state)
            told.wait(60)
    return told


@scene
def a_report_goes_to_mail_once() -> Scene:
    """Once for each time that it was due, and only since somebody wished for it."""
    told = listened("chat")
    mail = {"kind": "email", "to": ("ops@example.com",)}
    for name, fields in (("mail", mail), ("later", mail)):
        told.do(PutChannel, channel=msgspec.structs.replace(webhook(name), **fields))
    told.do(SendReport, due=told.now, text="too early")
    for channels in (("gone",), ("mail", "later", "chat"), ("mail",)):
        told.do(SetNotifySettings, settings=NotifySettings(report=ReportPlan(channels=channels)))
        told.wait(60)
    due = told.now
    told.do(DeleteChannel, name="mail")
    for text in ("the week", "again"):
        told.do(SendReport, due=due, text=text)
    told.do(SetNotifySettings, settings=NotifySettings())
    told.do(SendReport, due=told.now, text="nobody asks")
    return told


@scene
def deadlines_are_told_of_twice() -> Scene:
    """Once before they have come and once after, while the run goes on; its end is the end of trouble."""
    told = listened("chat")
    job = told.job("a", overlap="allow", must_end_by="1m")
    run, other = (told.start(told.run(job, key)) for key in "ab")
    soon = told.now + timedelta(seconds=60)
    for run_id in (run.id, "unknown"):
        for detail in ("It usually takes 2 min.", "again"):
            told.do(RaiseAlarms, deadlines=(Deadline(run_id=run_id, at=soon, detail=detail),))
    told.wait(60)
    both = tuple(Deadline(run_id=each.id, at=soon) for each in (run, other))
    for _ in range(2):
        told.do(RaiseAlarms, deadlines=both)
    told.finish(run)
    told.finish(other)
    return told


@scene
def unusual_runs_are_marked_and_told_once() -> Scene:
    """While they go on, and when they have succeeded; who wants no word of long runs gets none."""
    told = listened("chat")
    job = told.job("a", overlap="allow")
    quiet = told.job("quiet", notify=Notify(on=("failure",)))
    going, ended, failed = (told.start(told.run(job, key)) for key in "abc")
    other = told.start(told.run(quiet))
    told.finish(ended)
    told.finish(failed, RunState.FAILED)
    for text in ("took 4 s; 18 of the last 20 took 9 to 11 min", "again"):
        runs = (going.id, ended.id, failed.id, other.id, "unknown")
        unusual = tuple(UnusualRun(run_id=each, text=text) for each in runs)
        told.do(RaiseAlarms, unusual=unusual)
    told.finish(going)
    return told


@scene
def runs_that_were_asked_for_later() -> Scene:
    """They begin as their job is then; or are skipped, because it was paused since."""
    told = Scene()
    job, every = told.job("a"), told.job("every", target=Target(every_node=True))
    then = told.now + timedelta(hours=1)
    asked = {"run_at": then, "environment": {"DAYS": "7"}, "fire_dependents": False}
    plain, again, paused = (told.run(job, key, **asked) for key in "abc")
    on_each = told.run(every, **asked)
    told.run(job, "past", run_at=told.now)
    told.do(RequestKill, run_id=again.id)
    told.job("a", parameters=(Parameter(name="FORMAT", default="pdf"),))
    told.wait(3600)
    begin = (plain.id, again.id, on_each.id, "unknown")
    for _ in range(2):
        told.do(BeginLaterRuns, run_ids=begin)
    told.do(PauseJob, job_id=job.id, paused=True)
    told.do(BeginLaterRuns, run_ids=(paused.id,))
    return told


@scene
def ticks_have_values_of_their_schedules() -> Scene:
    """Those of the leader's decision, over the defaults; past ones those that came with the command."""
    told = Scene()
    mode = Parameter(name="MODE", default="changes", by_schedule={"* * * * *": "full"})
    job = told.job("a", parameters=(mode, Parameter(name="DAYS", default="1")))
    told.finish(told.start(told.tick(job, environment={"MODE": "full"})))
    ticks = (told.now - timedelta(hours=1), told.now - timedelta(hours=2))
    told.do(Backfill, job_id=job.id, backfill_id="x", ticks=ticks, environments=({"MODE": "full"},))
    return told


@scene
def a_silent_node_comes_back_with_its_runs() -> Scene:
    """They go on, and what follows from an end happens once; or somebody asked for their end."""
    told = Scene()
    told.job("a", overlap="allow", locks=("db",))
    told.job("b", overlap="allow", delivery="at_least_once")
    for name in ("a", "b"):
        run = lost(told, "back", name)
        claims = (Claim(run_id=run.id, attempt=1), Claim(run_id="unknown", attempt=1))
        told.do(MarkNodes, down=("n2",))
        told.do(ReconnectRuns, node="n2", claims=claims)
        told.do(MarkNodes, up=("n2",))
        told.do(ReconnectRuns, node="n3", claims=claims)
        told.do(ReconnectRuns, node="n2", claims=claims)
        again = told.state.open_runs[run.id]
        told.conclude(again, RunState.LOST, Reason.NODE_DOWN)
        told.do(ReconnectRuns, node="n2", claims=claims)
        told.finish(again, RunState.FAILED, node="n2", attempt=1)
    told.do(RequestKill, run_id=lost(told, "killed").id)
    lost(told, "deleted")
    told.do(DeleteJob, job_id="id-a", kill=True)
    return told


@scene
def runs_leave_files() -> Scene:
    """Each attempt has its own, as it has its own output; a lost one has neither."""
    told = Scene()
    job = told.job("a", retries=Retries(count=2), limits=Limits(files_bytes=1024))
    stored = LogInfo(bytes=9, sha256="f" * 64, complete=True)
    files = RunFiles(count=2, bytes=5, left_out=1, stored=stored)
    run = told.run(job)
    for end in (RunState.FAILED, RunState.LOST):
        told.wait(600)
        run = told.start(told.look(run.id))
        if end is RunState.LOST:
            told.conclude(run, end, Reason.NODE_DOWN)
        else:
            told.finish(run, end, log=stored, files=files)
    told.finish(run, log=stored, files=files)
    return told


@scene
def people_reach_the_cluster_at_one_address() -> Scene:
    """A node tells it; the other settings for notices stay."""
    told = listened("chat")
    told.do(SetNotifySettings, settings=NotifySettings(channels=("chat",), no_quorum=False))
    for url in ("https://cron.example.com", "https://example.com/cron", ""):
        told.do(SetPublicUrl, by="node:n1", url=url)
    return told


@scene
def a_calendar_is_read_again_from_its_address() -> Scene:
    """What was read last counts while it fails; the second failure is told, and the end of it."""
    told = listened("chat", "gone")
    source = CalendarSource(
        shown="https://example.com/…", sealed=b"sealed", key_id="key", read_at=NOON, next_at=NOON
    )
    spec = CalendarSpec(name="freeze", periods=(Period(start=NOON, end=at(3600)),))
    told.do(PutCalendar, calendar=spec, source=source)
    told.do(PutCalendar, calendar=CalendarSpec(name="plain", dates=("12-25",)))
    for error in ("", "down", "down", "down", "", "down", ""):
        periods = None if error else (Period(start=NOON, end=at(7200)),)
        read = {"sealed": b"sealed", "periods": periods, "error": error}
        told.do(RecordCalendar, name="freeze", term=1, **read)
        told.wait(60)
    told.do(RecordCalendar, name="freeze", term=0, **read)
    told.do(RecordCalendar, name="freeze", term=1, sealed=b"another")
    told.do(RecordCalendar, name="plain", term=1, sealed=b"sealed")
    told.do(RecordCalendar, name="gone", term=1, sealed=b"sealed")
    return told


@scene
def machines_that_start_again() -> Scene:
    """Jobs for that run once for each start, not when a node first tells it, nor while they are paused."""
    told = Scene()
    told.job("boot", target=Target(on_boot=True, labels={"zone": "a"}))
    told.job("both", target=Target(on_boot=True, on_join=True))
    told.job("paused", target=Target(on_boot=True), paused=True)
    for boot in ("", "one", "one", "two", "", "three"):
        told.do(PutNode, node=node("n1", boot=boot, labels={"zone": "a"}))
        told.do(PutNode, node=node("n2", boot=boot))
        told.wait(60)
    told.do(PutNode, node=node("n9", boot="one"))
    return told


def _web(told: Scene) -> list[Job]:
    """`b` and `c` run after `a`, `d` when both have ended, `e` when `d` has."""
    manual = {"schedule": ("@manual",)}
    jobs = [told.job("a", **manual)]
    jobs += [told.job(name, after=(Dependency(job="a"),), **manual) for name in ("b", "c")]
    both = (Dependency(job="b"), Dependency(job="c", on="always"))
    jobs.append(told.job("d", after=both, after_mode="all", **manual))
    jobs.append(told.job("e", after=(Dependency(job="d"),), after_mode="all", **manual))
    return jobs


def _end(told: Scene, name: str, state: RunState = RunState.SUCCEEDED) -> Run:
    (run,) = told.state.runs_of_job(f"id-{name}")
    return told.finish(told.start(run), state)


@scene
def a_job_waits_for_all_of_several() -> Scene:
    """It is decided once in a flow; who goes on from a part that failed has it decided anew."""
    told = Scene()
    first, *_ = _web(told)
    told.run(first)
    _end(told, "a")
    _end(told, "c", RunState.FAILED)
    failed = _end(told, "b", RunState.FAILED)
    wanted = {
        "job_id": failed.job_id,
        "failed_run": failed.id,
        "flow": failed.flow_id,
        "nominal_time": failed.nominal_time,
        "inherited": failed.inherited,
    }
    for fields in (
        {"job_id": "gone"},
        {"upstream": failed.upstream, "environment": {"A": "b"}},
        {},
    ):
        told.wait(60)
        told.do(ContinueFlow, **{**wanted, **fields})
    for name in ("b", "d", "e"):
        _end(told, name)
    return told


@scene
def all_nodes_are_one_flow() -> Scene:
    """What waits for a job on every node starts when it has ended on all; a skipped part is no end."""
    told = Scene(node("n1"), node("n2"), node("n3", up=False))
    each = told.job("each", target=Target(every_node=True))
    told.job("then", after=(Dependency(job="each", on="always"),), after_mode="all")
    told.run(each)
    told.tick(each, "n1", "n2", trigger=Trigger.EVERY_NODE)
    for run in told.state.runs_of_job(each.id):
        told.finish(told.start(run, run.target or "n1"))
    told.do(PauseJob, job_id=each.id, paused=True)
    told.tick(each, state=RunState.SKIPPED, reason=Reason.PAUSED)
    return told


@scene
def jobs_that_ask_for_values() -> Scene:
    """Who starts them answers; other runs have the defaults, but no secret."""
    told = Scene()
    asked = (
        Parameter(name="REGION", kind="choice", choices=("eu", "us"), default="eu"),
        Parameter(name="DRY", kind="boolean"),
        Parameter(name="KEY", kind="secret"),
    )
    job = told.job("a", parameters=asked)
    told.job("b", after=(Dependency(job="a"),), parameters=asked)
    told.finish(told.start(told.tick(job)))
    key = GivenSecret(name="KEY", sealed=b"sealed")
    values = {"REGION": "us", "NOTE": "by hand"}
    told.do(TriggerRun, job_id=job.id, run_id="asked", environment=values, secrets=(key,))
    return told


@scene
def of_several_runs_in_hand_the_first_is_named() -> Scene:
    """Whichever was given out or claimed last."""
    told = Scene()
    job = told.job("a", overlap="allow")
    runs = sorted((told.run(job, key) for key in "ab"), key=lambda run: run.id)
    for run in reversed(runs):
        told.start(run)
    told.job("a", overlap="skip")
    told.tick(job, "n1")
    return told


@scene
def a_second_person_approves_runs() -> Scene:
    """Who asked cannot; a refused run and one that waited for too long are skipped."""
    told = Scene()
    job = told.job("a", approver="operator", target=Target(every_node=True))
    for number, (by, is_approved) in enumerate(
        (("user:ada", True), ("user:bob", True), ("user:bob", False), ("", True))
    ):
        told.wait(60)
        run = told.run(job, f"wish {number}")
        if by:
            told.do(DecideApproval, by=by, run_id=run.id, is_approved=is_approved, note="so be it")
        for each in told.state.runs_of_job(job.id):
            told.conclude(each, RunState.SKIPPED, Reason.EXPIRED)
    told.do(DecideApproval, run_id="gone", is_approved=True)
    told.do(Backfill, job_id=job.id, backfill_id="past", ticks=(NOON,))
    return told


@scene
def pipelines_start_a_job_by_a_secret_address() -> Scene:
    """Each job has its own; one that was withdrawn starts nothing, and none outlives its job."""
    told = Scene()
    job, other = told.job("a"), told.job("b")
    for job_id, name in ((job.id, "ci"), (job.id, "ci"), (job.id, "lab"), ("gone", "ci")):
        made = JobAddress(
            id=f"{name} of {job_id}",
            name=name,
            sha256="0" * 64,
            created_at=told.now,
            created_by="user:ada",
        )
        told.do(PutJobAddress, job_id=job_id, made=made)
    for started in (job, other):
        told.wait(60)
        told.run(started, address_id=f"ci of {job.id}")
    for address in ("ci", "ci", "lab"):
        told.do(WithdrawJobAddress, job_id=job.id, address_id=f"{address} of {job.id}")
    told.run(job, "late", address_id=f"ci of {job.id}")
    told.do(PutJobAddress, job_id=job.id, made=made)
    told.do(DeleteJob, job_id=job.id)
    return told


@scene
def a_job_that_runs_elsewhere_reports() -> Scene:
    """Each end has a row, which begins where a start was told, and other jobs run after it."""
    told = Scene()
    job = told.job("a", expect_within_seconds=60)
    told.job("b", after=(Dependency(job="a"),), schedule=("@manual",))
    made = JobAddress(
        id="host",
        name="host",
        sha256="0" * 64,
        created_at=told.now,
        created_by="user:ada",
        purpose="report",
    )
    told.do(PutJobAddress, job_id=job.id, made=made)
    word = {"job_id": job.id, "address_id": "host", "by": "address:host"}
    for event, exit_code in (
        ("start", None),
        ("failure", 3),
        ("failure", 3),
        ("failure", None),
        ("start", None),
        ("start", None),
        ("success", 0),
    ):
        told.do(ReportRun, **word, event=event, exit_code=exit_code)
        told.wait(7 if exit_code is None else 0)
    for wrong in ({"job_id": "gone"}, {"address_id": "gone"}):
        told.do(ReportRun, **{**word, **wrong}, event="success")
    return told


@scene
def a_script_is_tried() -> Scene:
    """It runs as a job would, without one: nothing is tried again, and nothing follows."""
    told = Scene()
    job = told.job("a", locks=("db",), retries=Retries(count=2))
    told.job("b", after=(Dependency(job="a", on="always"),))
    told.do(PauseCluster, paused=True)
    for number, end in enumerate((RunState.FAILED, RunState.LOST, RunState.KILLED)):
        wanted = {"job_id": f"trial {number}", "run_id": f"run {number}", "spec": job.spec}
        told.do(TryJob, **wanted)
        told.do(TryJob, **wanted)
        run = told.look(f"run {number}")
        if end is RunState.KILLED:
            told.do(RequestKill, run_id=run.id)
        elif end is RunState.LOST:
            told.conclude(told.start(run), end, Reason.NODE_DOWN)
        else:
            told.finish(told.start(run), end)
        told.wait(60)
    without_it = msgspec.structs.replace(job.spec, secrets=("gone",))
    told.do(TryJob, job_id="trial", run_id="run", spec=without_it)
    told.do(TryJob, job_id=job.id, run_id="run", spec=job.spec)
    return told
