"""Whatever a command holds, applying it raises nothing and leaves the state consistent."""

import enum
import types
import typing
from datetime import UTC, date, datetime

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from croncord.domain.calendars import read_calendar
from croncord.domain.model import (
    Dependency,
    ForEach,
    Misfire,
    Retries,
    Rollout,
    Target,
    WaitCondition,
)
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id
from croncord.errors import Invalid
from croncord.state.apply import apply
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.command import Command, LeaderCommand
from croncord.state.commands import COMMAND_TYPES, decode_command, encode_command
from croncord.state.deleted_jobs import ABSENCES
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.plans.batch import JobBatch
from croncord.state.runs.backfills import Backfill
from tests.support.builders import NOON, Cluster, at, node
from tests.support.state.adoption_records import set_adoption
from tests.support.state.snapshots import load_snapshot, snapshot_of, through_snapshot

pytestmark = pytest.mark.heavy

FIRST, LAST = datetime(1, 1, 2, tzinfo=UTC), datetime(9999, 12, 30, tzinfo=UTC)
INSTANTS = [NOON, at(-60), at(0.001), at(59), at(60), at(61), at(120), at(1e6), FIRST, LAST]
NAMES = ["a", "b", "c", "id-a", "id-b", "id-c", "n1", "n2", "n3", "lunch", "b1", "db", "x=1", ""]


def strategy_for(kind, words, fields):  # one line per kind of type
    """Return a strategy for a type as commands use it; words are tried where text is wanted."""
    while typing.get_origin(kind) is typing.Annotated:
        kind = typing.get_args(kind)[0]
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):
        return st.one_of(*(strategy_for(argument, words, fields) for argument in arguments))
    if origin is typing.Literal:
        return st.sampled_from(arguments)
    if origin is tuple and arguments[-1] is not ...:
        return st.tuples(*(strategy_for(argument, words, fields) for argument in arguments))
    if origin is tuple:
        return st.lists(strategy_for(arguments[0], words, fields), max_size=3).map(tuple)
    if origin is dict:
        key, value = (strategy_for(argument, words, fields) for argument in arguments)
        return st.dictionaries(key, value, max_size=2)
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return st.sampled_from(list(kind))
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return struct_of(kind, words, fields)
    plain = {
        str: st.sampled_from(words) | st.text(max_size=3),
        int: st.integers(-3, 5) | st.sampled_from([60, 2**31, 2**62, -(2**62)]),
        float: st.floats(0, 20),
        bool: st.booleans(),
        bytes: st.binary(max_size=3),
        datetime: st.sampled_from(INSTANTS),
        date: st.sampled_from([NOON.date(), at(-86400).date(), date.min, date.max]),
        type(None): st.none(),
    }
    return plain[kind]


def struct_of(kind, words, fields):
    hints = typing.get_type_hints(kind, include_extras=True)
    required, optional = {}, {}
    for field in msgspec.structs.fields(kind):
        chosen = strategy_for(hints[field.name], words, fields)
        (required if field.required else optional)[field.name] = fields.get(field.name, chosen)
    if issubclass(kind, LeaderCommand):
        required["term"] = st.sampled_from([0, 1, 1, 2])
    if issubclass(kind, Command):
        required["at"] = fields.get("at", st.sampled_from(INSTANTS))
    return st.fixed_dictionaries(required, optional=optional).map(lambda given: kind(**given))


def lived_in():
    """A state with something of everything in it."""
    cluster = Cluster()
    cluster.do(PutNode(at=NOON, node=node("n2", labels={"x": "1"})))
    cluster.do(SetLabelLimits(at=NOON, limits={"x=1": 1}))
    lunch = read_calendar({"name": "lunch", "times": ["12:01-12:02"]})
    cluster.do(PutCalendar(at=NOON, calendar=lunch))
    one = cluster.add_job(
        "a",
        overlap="queue_all",
        retries=Retries(count=3, delay_seconds=366 * 86400, max_delay_seconds=366 * 86400),
        misfire=Misfire(policy="run_all"),
        target=Target(every_node=True, on_join=True),
    )
    two = cluster.add_job("b", "* * * * *", after=(Dependency(job="a", on="always"),))
    cluster.add_job("c", overlap="allow", locks=("db:2",), calendars=("lunch",))
    cluster.do(Backfill(at=NOON, job_id=two.id, backfill_id="b1", ticks=(at(-60), at(-120))))
    cluster.run_until(at(60))
    for number, run in enumerate(cluster.claim_all()):
        if number % 3 == 0:
            cluster.finish(run, [RunState.FAILED, RunState.LOST, RunState.SUCCEEDED][number % 2])
    cluster.trigger(one)
    return cluster


CLUSTER = lived_in()
START = snapshot_of(CLUSTER.state)
RUNS = [run.id for run in (*CLUSTER.open_runs(), *CLUSTER.rows)]
FUTURE = [run_id(f"id-{name}", at(120)) for name in "abc"]
COMMANDS = st.one_of(*(struct_of(kind, [*NAMES, *RUNS, *FUTURE], {}) for kind in COMMAND_TYPES))


@settings(
    max_examples=150,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
@given(commands=st.lists(COMMANDS, min_size=1, max_size=12))
def test_no_decodable_command_raises_or_breaks_an_invariant(commands):
    apply_all(START, commands)


def with_batch_jobs():
    """A state with a rollout, waiting runs and an `@after-end` job."""
    cluster = Cluster()
    items, rollout = ForEach(items=("x", "y", "z")), Rollout(first=1, batch=2, pause_seconds=5)
    cluster.add_job("a", "1 12 * * *", for_each=items, rollout=rollout)
    waiter = cluster.add_job("b", "1 12 B * *", wait_for=(WaitCondition(job="a"),))
    cluster.add_job("c", "@after-end 1s", wait_for=(WaitCondition(file="/{date}*", new=True),))
    cluster.run_until(at(60))
    cluster.claim_all()
    cluster.trigger(waiter)
    return cluster


BATCH = with_batch_jobs()
BATCH_RUNS = [run.id for run in BATCH.open_runs()]
BATCH_FIELDS = {
    **dict.fromkeys(("run_id", "failed_run", "flow", "id"), st.sampled_from(BATCH_RUNS)),
    "job_id": st.sampled_from(sorted(BATCH.state.jobs)),
    "node": st.sampled_from(sorted(BATCH.state.nodes)),
    "attempt": st.just(1),
    "at": st.sampled_from([at(0), at(61), at(1e6)]),
}
"""Values with which a command gets past its first checks."""
BATCH_TYPES = (
    *("BeginWaits", "PutDateResults", "ExpireWaits", "ReleaseRun", "ReportFiles", "KillGroup"),
    *("ContinueFlow", "TriggerRun", "Backfill", "AssignRuns", "ClaimRuns", "FinishRuns"),
    *("ConcludeRuns", "ReconnectRuns", "RequestKill", "PauseJob", "PauseCluster", "DeleteJob"),
)
BY_NAME = {kind.__name__: kind for kind in COMMAND_TYPES}
BATCH_WORDS = [*BATCH_RUNS, f"/{NOON.date()}.csv"]
BATCH_COMMANDS = st.one_of(
    *(struct_of(BY_NAME[it], BATCH_WORDS, BATCH_FIELDS) for it in BATCH_TYPES)
)


@pytest.mark.full
@settings(
    max_examples=60,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
@given(commands=st.lists(BATCH_COMMANDS, min_size=4, max_size=12))
def test_no_command_breaks_run_groups_or_waits(commands):
    apply_all(snapshot_of(BATCH.state), commands)


@pytest.mark.full
@settings(
    max_examples=40,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
@given(commands=st.lists(BATCH_COMMANDS, min_size=4, max_size=12))
def test_jobs_can_be_restored_whatever_became_of_their_runs(commands):
    jobs = BATCH.state.jobs.values()
    deletions = [DeleteJob(at=at(61), job_id=it.id, suspends=("id-b",)) for it in jobs]
    restores = [
        PutJob(at=at(62), job_id=it.id, spec=it.spec, next_due=None, restores=True) for it in jobs
    ]
    half = len(commands) // 2
    state = apply_all(
        snapshot_of(BATCH.state), [*deletions, *commands[:half], *restores, *commands[half:]]
    )
    assert ABSENCES.of(state).keys() == BATCH.state.jobs.keys()


ADOPTION_FIELDS = BATCH_FIELDS | {"step": st.integers(0, 1), "batch": st.just(JobBatch())}
ADOPTION_TYPES = ("StartAdoptions", "ChangeAdoptions", "PauseJob", "DeleteJob", "PurgeJobs")
ADOPTION_COMMANDS = st.one_of(
    *(struct_of(BY_NAME[it], BATCH_WORDS, ADOPTION_FIELDS) for it in ADOPTION_TYPES)
)


@pytest.mark.full
@settings(
    max_examples=60,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
@given(commands=st.lists(ADOPTION_COMMANDS, min_size=2, max_size=8))
def test_no_command_breaks_a_job_that_is_stopped_for_a_handover(commands):
    stops = [set_adoption(BATCH.state, it, at(60), is_stopped=True) for it in BATCH.state.jobs]
    apply_all(snapshot_of(BATCH.state), [*stops, *commands])


def apply_all(start, commands):
    """Apply commands to two replicas, one of which restarts from a snapshot after each."""
    state, copy = load_snapshot(start), load_snapshot(start)
    for command in commands:
        try:
            data = encode_command(command)
            decoded = decode_command(data)
        except Invalid:
            continue
        outcome = apply(state, decoded)
        apply(copy, decode_command(data))
        if outcome.refusal is not None and outcome.refusal.code != "stale_term":
            assert not outcome.rows
        state.check()
        assert state.digest() == copy.digest()
        copy = through_snapshot(copy)
    assert copy.digest() == state.digest()
    return state


def test_an_instant_without_an_offset_cannot_be_committed():
    command = PutNode(at=NOON.replace(tzinfo=None), node=node("n9"))
    with pytest.raises(Invalid):
        encode_command(command)
