"""The cluster's level: what counts only once every node understands it."""

from datetime import timedelta
from typing import Annotated, get_args

import lmdb
import msgspec
import pytest

from croncord.domain.feature_level import LEVEL, drop_unset, needed_level, since
from croncord.domain.model import JobSpec, Value
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import StoreError
from croncord.raft import journal as journals
from croncord.raft.engine.pysyncobj_base import Halted
from croncord.raft.journal import LmdbJournal
from croncord.raft.wire import transport as transports
from croncord.state.cluster.feature_level import (
    NeedsUpgrade,
    RaiseLevel,
    check_level,
    held_by,
    hold_level,
    next_level,
    nodes_to_upgrade,
    release_level,
)
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.command import Command
from croncord.state.commands import AnyCommand
from croncord.state.jobs import PutJob
from croncord.state.saved_views import PutView
from croncord.state.snapshot import StateCopy
from croncord.state.waiting.date_results import DateResult, Ended
from tests.recording.formats_of_release import formats
from tests.support.builders import NOON, Cluster, node
from tests.support.raft_endpoints import SECRET, End, turn_until
from tests.support.state.snapshots import through_snapshot

OLD, NEW = "0.1.0", "0.2.0"


class Inner(Value, frozen=True):
    speed: Annotated[int, since(3)] = 1


class Outer(Value, frozen=True):
    size: int = 0
    colour: Annotated[str, since(2, "green", "blue")] = "red"
    inner: Inner = Inner()
    more: tuple[Inner, ...] = ()
    labels: Annotated[dict[str, str], since(2)] = {}  # noqa: RUF012
    notes: Annotated[list[str], since(3)] = msgspec.field(default_factory=list)


class Paint(Command, frozen=True, kw_only=True, tag="Paint"):
    what: Outer = Outer()


class Polish(Paint, frozen=True, kw_only=True, tag="Polish"):
    needs_level = 2


@pytest.mark.parametrize(
    ("command", "level"),
    [
        (Paint(at=NOON), 1),
        (Paint(at=NOON, what=Outer(size=9, colour="black")), 1),
        (Paint(at=NOON, what=Outer(colour="green")), 2),
        (Paint(at=NOON, what=Outer(inner=Inner(speed=2))), 3),
        (Paint(at=NOON, what=Outer(more=(Inner(), Inner(speed=2)))), 3),
        (Paint(at=NOON, what=Outer(size=9, labels={}, notes=[])), 1),
        (Paint(at=NOON, what=Outer(labels={"a": "b"})), 2),
        (Paint(at=NOON, what=Outer(notes=["a"])), 3),
        (Polish(at=NOON), 2),
        (PutJob(at=NOON, job_id="j", spec=JobSpec(name="j", script="x"), next_due=None), 1),
    ],
)
def test_a_command_needs_the_level_of_the_newest_thing_that_it_uses(command, level):
    assert needed_level(command) == level


def test_unset_fields_with_mutable_defaults_are_left_out_of_json():
    value = Outer(notes=["a"])
    fields = msgspec.to_builtins(msgspec.structs.asdict(value)) | {"inner": {"speed": 1}}
    drop_unset(value, fields)
    assert "labels" not in fields
    assert fields["notes"] == ["a"]


def test_the_level_check_enters_dictionaries():
    ended = Ended(run="r", state=RunState.MISSED, reason=Reason.FILE_REPLACED)
    assert needed_level(DateResult(problems={"n1": ended})) == 5


def struct_types(kind):
    """Yield every struct type that a type contains, at any depth."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        yield kind
        inner = [field.type for field in msgspec.structs.fields(kind)]
    else:
        inner = get_args(kind)
    for each in inner:
        yield from struct_types(each)


def test_no_command_or_stored_value_needs_a_higher_level_for_fields_left_at_their_defaults():
    wrong = {}
    for kind in {*struct_types(AnyCommand), *struct_types(StateCopy)}:
        required = {field.name: None for field in msgspec.structs.fields(kind) if field.required}
        if (level := needed_level(kind(**required))) != getattr(kind, "needs_level", 1):
            wrong[kind.__name__] = level
    assert wrong == {}


@pytest.mark.heavy
def test_no_marked_field_of_a_command_lies_in_a_container_that_the_level_check_does_not_enter():
    described = formats()
    hidden = [
        path
        for path, (_, _, level, _) in described.items()
        if level > 1 and not path.startswith("state.")
        for outer, (kind, *_) in described.items()
        if path.startswith(f"{outer}.")
        if described[".".join(path.split(".")[:2])][2] < level  # else the command's field is marked
        if any(container in kind for container in ("list(", "set("))
    ]
    assert hidden == []


@pytest.mark.parametrize("level", range(1, LEVEL + 1))
@pytest.mark.parametrize("overlap", ["skip", "allow", "queue_one", "replace"])
def test_every_decision_about_a_plain_job_is_accepted_at_every_level(level, overlap):
    cluster = Cluster()
    cluster.state.level = level
    job = cluster.add_job(schedule="* * * * * *", overlap=overlap)
    for seconds in (1, 1, 1, 90, 1):
        cluster.now += timedelta(seconds=seconds)
        for command in cluster.plan().commands:
            check_level(cluster.state, command)
            cluster.do(command)
        assert cluster.state.jobs[job.id].next_due > cluster.now


def cluster_of(*versions):
    """A cluster that has just been given nodes of these releases."""
    cluster = Cluster(*(f"n{number}" for number, _ in enumerate(versions, 1)))
    cluster.state.level = 1
    for number, version in enumerate(versions, 1):
        introduce(cluster, f"n{number}", version)
    return cluster


def introduce(cluster, name, version, **fields):
    cluster.do(PutNode(at=NOON, node=node(name, version=version, **fields)))


def raise_to(cluster, level):
    return cluster.do(RaiseLevel(at=NOON, by="node:n1", term=1, level=level))


def test_the_level_rises_when_the_last_node_runs_a_release_that_knows_it():
    cluster = cluster_of(NEW, OLD, NEW)
    assert next_level(cluster.state) == 1
    assert raise_to(cluster, 2).refusal.message == "n2 do not know that level"
    introduce(cluster, "n2", NEW)
    assert next_level(cluster.state) == 2
    assert raise_to(cluster, 2).value == 2
    assert raise_to(cluster, 1).value == 2, "it never falls"


def test_a_further_level_needs_nodes_that_say_that_they_know_it():
    cluster = cluster_of(NEW, NEW)
    raise_to(cluster, 2)
    introduce(cluster, "n1", "0.3.0", level=3)
    assert raise_to(cluster, 3).refusal.code == "conflict"
    introduce(cluster, "n2", "0.3.0", level=3)
    assert raise_to(cluster, 3).value == 3


def test_a_node_that_skipped_a_release_is_not_named_as_one_to_upgrade():
    cluster = cluster_of(OLD, NEW, "0.3.0.dev352+g81025c5a", "0.10.0", "")
    assert [each.name for each in nodes_to_upgrade(cluster.state, 3)] == ["n1", "n2", "n5"]
    with pytest.raises(NeedsUpgrade, match=r"n2 \(0\.2\.0\), n5 "):
        check_level(cluster.state, Paint(at=NOON, what=Outer(inner=Inner(speed=2))))


def test_a_node_that_was_let_in_and_has_not_come_holds_the_level_back_until_it_is_removed():
    cluster = cluster_of(NEW, NEW)
    introduce(cluster, "n9", "", joining=True, up=False)
    assert next_level(cluster.state) == 1
    cluster.do(RemoveNode(at=NOON, name="n9"))
    assert next_level(cluster.state) == 2


def test_holding_the_level_is_committed_with_commands_that_every_release_knows():
    cluster = cluster_of(NEW, NEW)
    hold = hold_level(NOON, "user:ada")
    assert isinstance(hold, PutView)
    cluster.do(hold)
    assert held_by(through_snapshot(cluster.state)) == "user:ada"
    assert next_level(cluster.state) == 1
    assert raise_to(cluster, 2).refusal.code == "conflict"
    release = release_level(NOON, "user:ada")
    assert isinstance(release, PutView)
    cluster.do(release)
    assert raise_to(cluster, 2).value == 2


def test_what_the_level_does_not_know_is_rejected_with_the_nodes_that_hold_it_back():
    cluster = cluster_of(NEW, OLD, OLD)
    wanted = Paint(at=NOON, what=Outer(colour="green"))
    with pytest.raises(NeedsUpgrade, match=r"CronCord 0\.2\.0 .*n2 \(0\.1\.0\), n3 \(0\.1\.0\)"):
        check_level(cluster.state, wanted)
    for name in ("n2", "n3"):
        introduce(cluster, name, NEW)
    cluster.do(hold_level(NOON, "user:ada"))
    with pytest.raises(NeedsUpgrade, match="user:ada holds") as caught:
        check_level(cluster.state, wanted)
    assert "release-level" in caught.value.hint
    cluster.do(release_level(NOON, "user:bob"))
    raise_to(cluster, 2)
    check_level(cluster.state, wanted)


def test_what_is_as_usual_is_left_out_however_it_came_so_that_digests_agree():
    written_out = msgspec.json.decode(
        b'{"name": "a", "script": "x", "schedule": ["@manual"], "timezone": "UTC", "umask": "022",'
        b' "kill_grace_seconds": 10, "misfire": {"window_seconds": 3600},'
        b' "retries": {"backoff": 1.0, "max_delay_seconds": 3600}, "limits": {}}',
        type=JobSpec,
    )
    assert msgspec.json.encode(written_out) != msgspec.json.encode(JobSpec(name="a", script="x"))
    digests = set()
    for spec in (written_out, JobSpec(name="a", script="x")):
        cluster = Cluster()
        cluster.do(PutJob(at=NOON, job_id="j", spec=spec, next_due=None))
        digests |= {cluster.state.digest(), through_snapshot(cluster.state).digest()}
    assert len(digests) == 1


def format_of(path):
    env = lmdb.open(str(path), max_dbs=2)
    with env.begin() as transaction:
        found = transaction.get(b"format", db=env.open_db(b"meta", txn=transaction))
    env.close()
    return bytes(found)


def test_a_journal_says_its_level_at_once_and_an_older_release_leaves_it_alone(
    tmp_path, monkeypatch
):
    journal = LmdbJournal(tmp_path)
    journal.add(b"entry", 1, 1)
    journal.close()
    assert format_of(tmp_path) == b"croncord-journal-2", "the only one that a8960ff opens"
    journal = LmdbJournal(tmp_path)
    journal.reach_level(2)
    journal.close()
    assert format_of(tmp_path) == b"croncord-journal-2, level 2"
    monkeypatch.setattr(journals, "LEVEL", 1)
    with pytest.raises(StoreError, match="cluster at feature level 2, but this release"):
        LmdbJournal(tmp_path)
    monkeypatch.undo()
    journal = LmdbJournal(tmp_path)
    assert (journal.level, journal.entries) == (2, [(b"entry", 1, 1)])
    journal.close()


def test_a_node_that_does_not_know_the_clusters_level_ends_when_it_meets_it(monkeypatch):
    ada, bob = End("ada", SECRET), End("bob", SECRET)
    ada.knows(bob)
    bob.knows(ada)
    ada.transport.level = LEVEL
    assert turn_until(lambda: ada.connected and bob.connected, ada, bob)
    cyd = End("cyd", SECRET)
    cyd.knows(ada)
    ada.knows(cyd)
    ada.transport.level = LEVEL + 1
    monkeypatch.setattr(transports, "LEVEL", LEVEL)
    with pytest.raises(Halted, match=f"The cluster is at feature level {LEVEL + 1}"):
        turn_until(lambda: cyd.connected, cyd, ada)
    for end in (ada, bob, cyd):
        end.transport.destroy()
