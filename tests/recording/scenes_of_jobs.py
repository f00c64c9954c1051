"""Jobs, their ticks, what runs after them, and calendars."""

from datetime import timedelta

from croncord.domain.auth.credentials import Secret
from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Dependency, JobSpec, Limits, Misfire, Retention, Retries, Target
from croncord.domain.notifications.model import Channel, Notify
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.state.calendars import DeleteCalendar, PutCalendar
from croncord.state.cluster.settings import PauseCluster, SetLabelLimits
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.notifications.channels import PutChannel
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.scheduling import DecideTicks, Decision
from croncord.state.secrets import PutSecret
from tests.recording.scene import MINUTE, NOON, Scene, at, node, scene

FIELDS = {
    "description": "Copies the books",
    "owner": "ada",
    "tags": ("books", "night"),
    "schedule": ("*/5 * * * *", "@every 7m"),
    "timezone": "Europe/Berlin",
    "dst": "once",
    "start_at": at(-60),
    "end_at": at(1e6),
    "jitter_seconds": 5,
    "working_directory": "/tmp",  # noqa: S108
    "user": "nobody",
    "environment": {"MODE": "full"},
    "target": Target(labels={"zone": "a"}, nodes=("n1", "n2"), strategy="hash"),
    "overlap": "queue_one",
    "misfire": Misfire(policy="run_all", window_seconds=600, max_runs=5, per_minute=6),
    "delivery": "at_least_once",
    "timeout_seconds": 600,
    "kill_grace_seconds": 3,
    "retries": Retries(
        count=3, delay_seconds=5, backoff=2.5, max_delay_seconds=20, other_node=True
    ),
    "limits": Limits(
        log_bytes=2**20,
        on_limit="kill",
        memory_bytes=2**28,
        processes=10,
        open_files=64,
        cpu_percent=50,
    ),
    "umask": "027",
    "nice": 5,
    "ionice": "idle",
    "pause_after_failures": 3,
    "after": (Dependency(job="first", on="always"),),
    "retention": Retention(runs=10, days=30, bytes=2**20),
    "calendars": ("office",),
    "locks": ("db:2", "tape"),
    "secrets": ("DB_PASSWORD",),
    "notify": Notify(on=("failure", "late"), channels=("chat",), too_long_seconds=60),
    "expect_within_seconds": 3600,
}
"""Of a job that says everything."""


def secret(name: str, *tags: str) -> Secret:
    return Secret(
        name=name, sealed=b"sealed", key_id="key", tags=tags, updated_at=NOON, updated_by="user:ada"
    )


def webhook(name: str) -> Channel:
    return Channel(name=name, kind="webhook", shown="x", updated_at=NOON, updated_by="user:ada")


@scene
def a_job_that_says_everything() -> Scene:
    """It names things that are not there at first."""
    told = Scene()
    told.job("first")
    for kind, fields in (
        (PutCalendar, {"calendar": CalendarSpec(name="office", times=("09:00-17:00",))}),
        (PutChannel, {"channel": webhook("chat")}),
        (PutSecret, {"secret": secret("DB_PASSWORD", "day")}),
        (PutSecret, {"secret": secret("DB_PASSWORD", "night")}),
    ):
        spec = JobSpec(name="whole", script="true\n", **FIELDS)
        told.do(PutJob, job_id="id-whole", spec=spec, next_due=at(60))  # refused
        told.do(kind, **fields)
    job = told.job("whole", **FIELDS)
    told.job("whole", **(FIELDS | {"description": "again", "calendars": ()}))
    told.do(PutJob, job_id="id-other", spec=job.spec, next_due=at(60))  # the name is taken
    no_calendar = {"calendars": ("closed",), "schedule": ("@manual",)}
    told.do(PutJob, job_id="id-x", spec=JobSpec(name="x", script="", **no_calendar), next_due=None)
    return told


@scene
def saving_a_job() -> Scene:
    """Versions, timing, names that others hold on to, circles."""
    told = Scene()
    job = told.job("a")

    def save(**fields) -> None:
        told.do(PutJob, **({"job_id": job.id, "spec": job.spec, "next_due": at(60)} | fields))

    save(expect_version=0)
    save(expect_version=1)
    save(job_id="id-gone", must_exist=True)
    hourly = JobSpec(name="a", script="true\n", schedule=("0 * * * *",))
    save(spec=hourly, next_due=at(3600))
    told.wait(3600)
    save()  # a tick is being decided
    told.tick(told.state.jobs[job.id], "n1")
    save(next_due=at(1800))  # that was decided already
    save(spec=JobSpec(name="a", script="true\n", paused=True), next_due=None)
    save(spec=JobSpec(name="a", script="false\n"), next_due=None)
    for name in "bcde":
        told.job(name, after=(Dependency(job="a"),))
        save(spec=JobSpec(name="renamed", script=""), next_due=None)
    told.job("f", after=(Dependency(job="e"), Dependency(job="gone")))
    save(spec=JobSpec(name="a", script="", after=(Dependency(job="f"),)), next_due=None)
    save(spec=JobSpec(name="a", script="", after=(Dependency(job="a"),)), next_due=None)
    told.job("g", after=(Dependency(job="f"), Dependency(job="e")))
    save(job_id="id-g", spec=JobSpec(name="h", script="true\n"), next_due=None)
    return told


@scene
def more_versions_than_are_kept() -> Scene:
    """The one that an open run needs stays."""
    told = Scene()
    run = told.run(told.job("a"))
    for number in range(22):
        told.job("a", description=f"version {number}")
    told.finish(told.start(run))
    return told


@scene
def pausing_a_job() -> Scene:
    """What waits is skipped, unless somebody asked for it."""
    told = Scene()
    job = told.job("a", overlap="allow")
    told.tick(job)
    told.tick(job, "n1")
    told.claim(told.tick(job, "n2"))
    told.run(job)
    for paused in (True, True, False):
        told.do(PauseJob, job_id=job.id, paused=paused)
    told.do(PauseJob, job_id="id-gone", paused=True)
    told.tick(job)
    told.job("a", overlap="allow", paused=True)
    return told


@scene
def deleting_a_job() -> Scene:
    """With what waits and what runs, and who runs after it."""
    told = Scene()
    job = told.job("a", overlap="allow", kill_grace_seconds=7)
    told.job("b", after=(Dependency(job="a"),))
    told.do(DeleteJob, job_id="id-gone")
    told.do(DeleteJob, job_id=job.id, expect_version=7)
    told.do(DeleteJob, job_id=job.id, expect_version=1)  # b runs after it
    told.do(DeleteJob, job_id="id-b")
    asked = told.start(told.run(job, "asked"))
    told.do(RequestKill, run_id=asked.id)
    running = told.start(told.run(job, "running"))
    told.run(job, "waiting")
    told.wait(60)
    told.do(DeleteJob, job_id=job.id)  # a tick is being decided
    told.tick(job, "n1")
    told.do(DeleteJob, job_id=job.id, kill=True)
    told.finish(running, RunState.KILLED, signal=15)
    told.finish(asked, RunState.SUCCEEDED)
    manual = told.state.job_named("c") or told.job("c", schedule=("@manual",))
    told.do(PutJob, job_id=manual.id, spec=manual.spec, next_due=None)
    told.do(DeleteJob, job_id=manual.id)
    for number in range(11):
        spec = JobSpec(name="again", script="")
        told.do(PutJob, job_id=f"id-{number}", spec=spec, next_due=None)
        told.do(DeleteJob, job_id=f"id-{number}")
    return told


@scene
def more_deleted_jobs_than_are_kept() -> Scene:
    told = Scene()
    told.begin_with(deleted={f"old{number}": (f"{number}",) for number in range(10_000)})
    told.job("a")
    told.do(DeleteJob, job_id="id-a")
    return told


@scene
def decisions_about_ticks() -> Scene:
    """Those that count, and those that came too late or are malformed."""
    told = Scene()
    job = told.job("a", overlap="allow", misfire=Misfire(policy="run_all"))
    told.tick(job, "n1")
    told.tick(job, state=RunState.SKIPPED, reason=Reason.CALENDAR, detail="closed by office")
    told.tick(job, state=RunState.MISSED, reason=Reason.LATE, trigger=Trigger.CATCH_UP)
    told.term = 3
    told.tick(job, "n1", "n2", "n3", shard_count=3)
    told.term = 2
    told.tick(job, "n2")  # its term is over
    told.term = 3
    now = told.state.jobs[job.id]
    told.wait(60)
    usual = {"due_at": told.now, "trigger": Trigger.SCHEDULE, "state": RunState.PENDING}
    good = Decision(run_id="good", nominal_time=now.next_due, **usual)
    told.decide(now, good, job_id="id-gone")
    told.decide(now, good, job_version=9)
    told.decide(now, good, due=now.next_due + MINUTE)
    told.decide(now, good, next_due=now.next_due)
    early = Decision(run_id="early", nominal_time=now.next_due - MINUTE, **usual)
    told.decide(now, early)
    running = Decision(run_id="x", nominal_time=told.now, **{**usual, "state": RunState.RUNNING})
    told.decide(now, running)
    told.decide(now, good, good)
    now = told.state.jobs[job.id]
    told.decide(now, next_due=None)  # nothing is due any more
    told.do(DecideTicks, jobs=())
    return told


@scene
def decisions_that_others_have_overtaken() -> Scene:
    """The leader gave a run to a node; when that is agreed, it must wait or may not run at all."""
    told = Scene(node("n1", max_runs=2, labels={"gpu": "a"}), node("n2", labels={"gpu": "a"}))
    single = told.job("single", locks=("db", "tape:2"))
    other = told.job("other", locks=("db:2", "disk:2"), overlap="allow")
    told.claim(told.tick(single, "n1"))
    told.tick(single, "n2")  # the lock is held, by a run of its own job
    told.tick(other, "n2")  # by one of another
    free = told.job("free", overlap="allow")
    told.tick(free, "n1")
    told.tick(free, "n1")  # the node is full
    told.tick(free, "n9")  # nobody knows that node
    told.do(SetLabelLimits, limits={"gpu=a": 3, "gpu=b": 0})
    told.tick(free, "n2")
    told.tick(free, "n2")  # the label is full
    told.do(SetLabelLimits, limits={"gpu=a": -1})
    told.do(SetLabelLimits, limits={})
    alone = told.job("alone", target=Target(every_node=True))
    told.tick(alone, "n1", "n2")
    told.tick(alone, "n2", "n3", target="n2")  # one is in the way
    told.do(PauseCluster, paused=True)
    told.tick(free, "n2")
    told.do(PauseCluster, paused=False)
    told.do(PauseJob, job_id=free.id, paused=True)
    told.tick(free, "n2")
    return told


@scene
def jobs_after_others() -> Scene:
    """On success, failure and always; paused, on every node, and not at all."""
    told = Scene(node("n1"), node("n2", up=False), node("n3", labels={"zone": "b"}))
    first = told.job("first", overlap="allow")
    for on in ("success", "failure", "always"):
        told.job(f"on-{on}", after=(Dependency(job="first", on=on),), schedule=("@manual",))
    told.job(
        "last", after=(Dependency(job="on-success"), Dependency(job="on-failure", on="failure"))
    )
    told.job("both", after=(Dependency(job="first"), Dependency(job="first", on="failure")))
    told.job("paused", after=(Dependency(job="first"),), paused=True)
    told.job("everywhere", after=(Dependency(job="first"),), target=Target(every_node=True))
    nowhere = Target(every_node=True, labels={"zone": "c"})
    told.job("nowhere", after=(Dependency(job="first"),), target=nowhere)
    told.finish(told.start(told.run(first, "good")))
    told.finish(told.start(told.run(first, "bad")), RunState.FAILED)
    told.finish(told.start(told.run(first, "alone", fire_dependents=False)))
    told.tick(first, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    told.tick(first, state=RunState.MISSED, reason=Reason.LATE)
    told.do(PauseCluster, paused=True)
    told.finish(told.start(told.run(first, "during a pause")))
    told.do(PauseCluster, paused=False)
    passed_on = told.state.job_named("on-success")
    told.finish(told.start(told.run(passed_on)), RunState.FAILED)
    return told


@scene
def jobs_that_multiply_each_other() -> Scene:
    """One end makes rows final in a cascade, which stops at a thousand."""
    told = Scene()
    before = [told.job("a0").name]
    for layer in "bcde":
        names = [f"{layer}{number}" for number in range(6)]
        for name in names:
            told.job(name, after=tuple(Dependency(job=upstream) for upstream in before))
        before = names
    first = told.state.job_named("a0")
    told.finish(told.start(told.run(first)), RunState.FAILED)
    return told


@scene
def a_job_that_fails_too_often() -> Scene:
    """The cluster pauses it, skips what waits, and a success or a resume counts anew."""
    told = Scene()
    job = told.job("a", overlap="allow", pause_after_failures=2)
    told.finish(told.start(told.run(job, "1")), RunState.FAILED)
    told.finish(told.start(told.run(job, "2")), RunState.SUCCEEDED)
    told.finish(told.start(told.run(job, "3")), RunState.TIMED_OUT)
    told.tick(job)
    told.run(job, "asked for")
    told.finish(told.start(told.run(job, "4")), RunState.FAILED)
    told.finish(told.start(told.run(job, "5")), RunState.FAILED)
    told.do(PauseJob, job_id=job.id, paused=False)
    lost = told.conclude(told.start(told.run(job, "6")), RunState.LOST, Reason.NODE_DOWN)
    told.finish(lost, RunState.FAILED)  # corrects its row, counts nothing
    job = told.job("b", overlap="allow", pause_after_failures=1, retries=Retries(count=1))
    told.finish(told.claim(told.tick(job, "n1")), RunState.FAILED)
    told.tick(job)
    told.do(PauseCluster, paused=True)  # the end of the first run skips the second
    return told


@scene
def calendars() -> Scene:
    """Made, replaced, named by jobs, removed."""
    told = Scene()
    periods = (Period(start=NOON, end=NOON + timedelta(hours=1)),)
    whole = CalendarSpec(
        name="office",
        kind="allowed",
        description="When people are there",
        timezone="Europe/Berlin",
        dates=("12-25", "2026-12-24/2026-12-26"),
        weekdays=("mon", "fri"),
        times=("09:00-17:00",),
        periods=periods,
    )
    told.do(PutCalendar, calendar=whole)
    told.do(PutCalendar, calendar=CalendarSpec(name="office", periods=periods))
    for name in "abcd":
        told.job(name, calendars=("office",))
    told.do(DeleteCalendar, name="office")
    for name in "abcd":
        told.job(name)
    told.do(DeleteCalendar, name="office")
    told.do(DeleteCalendar, name="office")
    return told


@scene
def as_many_calendars_as_there_may_be() -> Scene:
    told = Scene()
    spec = CalendarSpec(name="office")
    held = told.do(PutCalendar, calendar=spec).value
    told.begin_with(calendars={f"c{number}": held for number in range(999)})
    told.do(PutCalendar, calendar=spec)
    told.do(PutCalendar, calendar=CalendarSpec(name="one more"))
    return told


@scene
def a_command_from_another_time() -> Scene:
    """Its clock is far off: it is refused before it can do anything."""
    told = Scene()
    for moment in (NOON.replace(year=1969), NOON.replace(year=2200)):
        told.do(PauseCluster, paused=True, at=moment)
    return told
