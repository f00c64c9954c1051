"""Runs: asked for, placed, claimed, ended, tried again, lost and found, killed, backfilled."""

from datetime import timedelta

from croncord.domain.model import Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import LogInfo, Messages, Run
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.backfills import Backfill, CancelBackfill
from croncord.state.runs.kills import ReportKill, RequestKill
from croncord.state.runs.logs import CloseLogs, LogClosure
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import AssignRuns
from tests.recording.scene import MINUTE, Scene, node, scene

LOG = LogInfo(bytes=20, lines=2, sha256="ab" * 32, complete=True)


@scene
def runs_asked_for() -> Scene:
    """Once for each key; on one node or on all."""
    told = Scene(node("n1"), node("n2", up=False), node("n3", joining=True))
    job = told.job("a", overlap="allow")
    told.do(TriggerRun, job_id="id-gone", run_id="x")
    run = told.run(job, environment={"MODE": "once"}, node="n1", fire_dependents=False)
    told.do(TriggerRun, job_id=job.id, run_id=run.id)
    for run_id in ("first", "second"):
        told.do(TriggerRun, job_id=job.id, run_id=run_id, idempotency_key="key")
    told.finish(told.start(told.look("first"), "n1"))
    told.do(TriggerRun, job_id=job.id, run_id="third", idempotency_key="key")
    for number in range(6):
        told.finish(told.start(told.run(job, f"{number}"), "n1"))
    told.do(TriggerRun, job_id=job.id, run_id="fourth", idempotency_key="key")  # long gone
    everywhere = told.job("everywhere", target=Target(every_node=True))
    told.run(everywhere)
    told.run(everywhere, "one", node="n1")
    told.run(told.job("nowhere", target=Target(every_node=True, labels={"zone": "c"})))
    return told


@scene
def more_keys_than_are_kept() -> Scene:
    told = Scene()
    job = told.job("a")
    told.begin_with(keys={f"{job.id}/{number}": f"{number}" for number in range(10_000)})
    told.do(TriggerRun, job_id=job.id, run_id="new", idempotency_key="new")
    told.do(TriggerRun, job_id=job.id, run_id="again", idempotency_key="0")
    return told


@scene
def places_and_claims() -> Scene:
    """Runs are given to nodes, taken away again, and claimed by who has them."""
    told = Scene(node("n1", max_runs=1), node("n2"))
    job = told.job("a", overlap="allow", locks=("db:2",))
    run = told.run(job)
    told.assign(run, "n1", attempt=2)
    told.assign(run, "n1", run_id="unknown")
    told.assign(run, "n1")
    moved = told.assign(run, "n2")
    told.claim(moved, node="n1")
    told.claim(moved, attempt=2)
    told.claim(moved)
    told.claim(moved)
    told.assign(moved, "n1")  # it is claimed
    told.assign(told.run(job, "2"), "n1")
    told.assign(told.run(job, "3"), "n1")  # full
    told.assign(told.run(job, "4"), "n2")  # two hold the lock
    alone = told.job("alone")
    told.assign(told.run(alone, "5"), "n2")
    told.assign(told.run(alone, "6"), "n2")  # the first is in the way
    told.term = 2
    told.do(AssignRuns, assignments=())
    told.term = 1
    told.assign(told.run(job, "7"), "n2")
    return told


@scene
def results() -> Scene:
    """Of each kind, with everything that a node can tell."""
    told = Scene()
    job = told.job("a", overlap="allow")
    for number, state in enumerate(RunState):
        run = told.start(told.run(job, f"{number}"))
        told.wait(5)
        told.finish(run, state)
        told.finish(run, state)  # repeated
    run = told.start(told.run(job, "whole"))
    told.finish(run, attempt=7)
    told.finish(run, node="n3")
    told.finish(run, run_id="unknown")
    told.finish(
        run,
        RunState.FAILED,
        reason=Reason.LIMIT_MEMORY,
        exit_code=None,
        signal=9,
        cpu_seconds=1.5,
        max_rss_bytes=2**20,
        log=LOG,
        excerpt="no space left\n",
        detail="ended by the kernel",
        messages=Messages(
            progress=50.0, metrics={"rows": 3.0}, notices=("half",), outputs={"file": "x"}
        ),
    )
    waiting = told.assign(told.run(job, "not claimed"), "n2")
    told.finish(waiting)
    return told


@scene
def retries_with_backoff() -> Scene:
    """Until there are no more, the delay has its largest value, or a success comes."""
    told = Scene()
    retries = Retries(count=4, delay_seconds=10, backoff=3, max_delay_seconds=200, other_node=True)
    job = told.job("a", retries=retries, overlap="allow")
    run = told.run(job)
    for state in (RunState.FAILED, RunState.TIMED_OUT, RunState.FAILED, RunState.FAILED):
        told.wait(1.5)
        run = told.finish(told.start(run), state, log=LOG)
    told.finish(told.start(run), RunState.FAILED)
    run = told.finish(told.start(told.run(job, "2")), RunState.FAILED)
    told.finish(told.start(run))
    killed = told.finish(told.start(told.run(job, "3")), RunState.KILLED)
    assert killed.state is RunState.KILLED
    astray = told.now + timedelta(days=400)  # the node's clock is wrong: that of the command counts
    told.finish(told.start(told.run(job, "4")), RunState.FAILED, finished_at=astray)
    return told


@scene
def retries_and_pauses() -> Scene:
    """A pause ends the attempts of a tick, not of what somebody asked for."""
    told = Scene()
    job = told.job("a", retries=Retries(count=3), overlap="allow")
    ticks = [told.claim(told.tick(job, "n2")) for _ in range(4)]
    asked = told.start(told.run(job))
    waits = told.finish(ticks[0], RunState.FAILED, log=LOG)
    told.finish(told.start(waits), RunState.FAILED)
    told.do(PauseJob, job_id=job.id, paused=True)  # ends what waits as its last attempt did
    told.finish(ticks[1], RunState.FAILED)
    told.finish(asked, RunState.FAILED)
    told.do(PauseJob, job_id=job.id, paused=False)
    told.do(PauseCluster, paused=True)
    told.finish(ticks[2], RunState.TIMED_OUT)
    told.do(PauseCluster, paused=False)
    told.do(DeleteJob, job_id=job.id, at=told.now - timedelta(hours=1))
    told.finish(ticks[3], RunState.FAILED)
    return told


@scene
def ends_by_the_leaders_word() -> Scene:
    """Skipped, missed and lost; only what is open, and only what the states allow."""
    told = Scene()
    job = told.job("a", overlap="allow", retries=Retries(count=1))
    run = told.run(job, "1")
    told.conclude(run, RunState.SKIPPED, Reason.OVERLAP, attempt=2)
    told.conclude(run, RunState.SUCCEEDED, Reason.OVERLAP)
    told.conclude(run, RunState.LOST, Reason.NODE_DOWN)  # it waits
    told.conclude(run, RunState.SKIPPED, Reason.OVERLAP, detail="run x is in hand")
    told.conclude(run, RunState.SKIPPED, Reason.OVERLAP)
    again = told.finish(told.start(told.run(job, "2")), RunState.FAILED)
    told.conclude(again, RunState.MISSED, Reason.NO_CAPACITY, detail="all nodes are full")
    again = told.finish(told.start(told.run(job, "3")), RunState.FAILED)
    told.conclude(again, RunState.MISSED, Reason.NO_TARGET)
    running = told.start(told.run(job, "4"))
    told.conclude(running, RunState.MISSED, Reason.LATE)
    told.term = 2
    told.conclude(running, RunState.LOST, Reason.NODE_DOWN, detail="silent for 60 s")
    told.term = 1
    told.conclude(told.run(job, "5"), RunState.SKIPPED, Reason.OVERLAP)
    return told


def lost(told: Scene, key: str, job_name: str = "a") -> Run:
    """Have a run taken for lost."""
    run = told.start(told.run(told.state.job_named(job_name), key))
    told.wait(60)
    return told.conclude(run, RunState.LOST, Reason.NODE_DOWN)


@scene
def the_late_truth_about_lost_runs() -> Scene:
    """The node comes back: of a row that was closed, and of one that was to be tried again."""
    told = Scene()
    told.job("a", overlap="allow")
    for number, state in enumerate(RunState):
        told.finish(lost(told, f"{number}"), state)
    retries = Retries(count=2, delay_seconds=7)
    told.job("b", overlap="allow", delivery="at_least_once", retries=retries)
    for number, state in enumerate(RunState):
        run = lost(told, f"{number}", "b")  # waits for its second attempt
        told.finish(run, state, node="n2", attempt=1)
    begun = told.start(lost(told, "begun", "b"), "n1")
    told.finish(begun, node="n2", attempt=1)  # too late: another node runs it
    told.finish(begun)
    run = lost(told, "twice", "b")
    told.conclude(told.start(run, "n1"), RunState.LOST, Reason.NODE_DOWN)
    told.job("c", overlap="allow", delivery="at_least_once")
    run = lost(told, "paused", "c")
    told.do(PauseJob, job_id="id-c", paused=True)
    told.do(RequestKill, run_id=run.id)
    return told


@scene
def more_lost_runs_than_are_kept() -> Scene:
    told = Scene()
    retries = Retries(count=1, delay_seconds=0)
    told.job("a", overlap="allow")
    told.job("b", overlap="allow", delivery="at_least_once", retries=retries)
    run, again = lost(told, "old"), told.start(lost(told, "another", "b"), "n1")
    ids = [f"{number:04}" for number in range(1000)]
    told.begin_with(lost=dict.fromkeys(ids, run), unclosed=dict.fromkeys(ids, run))
    lost(told, "new")
    told.finish(again)
    return told


@scene
def outputs_of_lost_runs() -> Scene:
    """Agreed on once; only the writer of a run that is still lost may add to it."""
    told = Scene()
    told.job("a", overlap="allow")
    told.job("b", overlap="allow", delivery="at_least_once")

    def close(run_id: str, attempt: int = 1, digest: str = "cd" * 32, expect: str = "") -> None:
        log = LogInfo(bytes=7, lines=1, sha256=digest, recovered="quorum")
        closure = LogClosure(run_id=run_id, attempt=attempt, expect_sha256=expect, log=log)
        told.do(CloseLogs, closures=(closure,), by="")

    final = lost(told, "final")
    close(final.id, digest="")
    close("unknown")
    close(final.id, attempt=2)
    close(final.id)
    close(final.id)
    close(final.id, digest="ef" * 32, expect="cd" * 32)
    told.finish(final, log=LOG)
    close(final.id, digest="01" * 32, expect="ef" * 32)
    again = lost(told, "again", "b")
    close(again.id, expect="ab" * 32)
    close(again.id)
    close(again.id)
    first = lost(told, "another", "b")
    told.finish(told.start(first, "n1"))
    close(first.id)  # its row is final, the output of its first attempt is agreed now
    return told


@scene
def kills() -> Scene:
    """Of what waits, runs, has ended; asked for twice; signalled and survived."""
    told = Scene()
    job = told.job("a", overlap="allow", kill_grace_seconds=4, retries=Retries(count=1))
    waiting = told.run(job, "waiting")
    told.do(RequestKill, run_id=waiting.id, reason=Reason.REPLACED)
    told.do(RequestKill, run_id=waiting.id)
    run = told.start(told.run(job, "running"))

    def report(**fields) -> None:
        usual = {"node": "n2", "run_id": run.id, "attempt": 1, "signalled_at": told.now}
        told.do(ReportKill, **{"by": "", **usual, **fields})

    report()  # nobody asked
    told.do(RequestKill, run_id=run.id)
    told.do(RequestKill, run_id=run.id, grace_seconds=0)
    report(node="n1")
    report(attempt=2)
    report(run_id="unknown")
    told.wait(1)
    report()
    report()
    told.finish(run, RunState.KILLED, signal=9, survivors=(4711,))
    run = told.start(told.run(job, "too late"))
    told.do(RequestKill, run_id=run.id, grace_seconds=0)
    told.finish(run, RunState.FAILED, signalled_at=told.now)  # it is not tried again
    told.begin_with(versions={job.id: ()})
    run = told.run(job, "without its definition")
    told.do(RequestKill, run_id=run.id)
    return told


@scene
def backfills() -> Scene:
    """A few at a time, once, on one node or on all; called off."""
    told = Scene(node("n1"), node("n2"), node("n3", up=False))
    job = told.job("a", locks=("db:2",))
    past = tuple(told.now - number * MINUTE for number in (5, 4, 3, 3))

    def fill(name: str, **fields) -> None:
        told.do(Backfill, **{"job_id": job.id, "backfill_id": name, "ticks": past, **fields})

    fill("x", job_id="id-gone")
    fill("x", max_parallel=0)
    fill("x", ticks=tuple(told.now - number * MINUTE for number in range(1, 1002)))
    fill("one", max_parallel=1)
    fill("one")
    fill("two", max_parallel=2, fire_dependents=True)
    runs = sorted(told.state.open_runs.values(), key=lambda run: run.id)
    ones = [run for run in runs if run.backfill == "one"]
    twos = [run for run in runs if run.backfill == "two"]
    running = told.start(ones[0])
    told.start(ones[1])  # one at a time
    told.start(twos[0])
    told.start(twos[1])  # two hold the lock
    told.do(CancelBackfill, job_id=job.id, backfill_id="one")
    told.finish(running)
    told.do(CancelBackfill, job_id=job.id, backfill_id="two", kill=True)
    everywhere = told.job("everywhere", target=Target(every_node=True))
    fill("all", job_id=everywhere.id, ticks=past[:1])
    return told
