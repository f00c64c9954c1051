"""The cluster's level: what counts only once every node understands it."""

from datetime import timedelta
from typing import Annotated, get_args

import lmdb
import msgspec
import pytest

from croncord.domain.feature_level import (
    FIRST_RELEASES,
    LEVEL,
    OLDEST_LEVEL,
    SPARSE,
    needed_level,
    since,
)
from croncord.domain.fields import write_sparse
from croncord.domain.model import JobSpec, SavedView, Value
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import StoreError
from croncord.raft import journal as journals
from croncord.raft.engine.pysyncobj_base import Halted
from croncord.raft.journal import LmdbJournal
from croncord.raft.wire import transport as transports
from croncord.state.audit import audit_entry
from croncord.state.cluster.feature_level import (
    EnterLevel,
    NeedsUpgrade,
    RaiseLevel,
    check_level,
    held_by,
    hold_level,
    next_level,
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

OLD = OLDEST_LEVEL
NEW = LEVEL


class Inner(Value, frozen=True):
    speed: Annotated[int, since(9)] = 1


class Outer(Value, frozen=True):
    size: int = 0
    colour: Annotated[str, since(8, "green", "blue")] = "red"
    inner: Inner = Inner()
    more: tuple[Inner, ...] = ()
    labels: Annotated[dict[str, str], since(8), SPARSE] = {}  # noqa: RUF012
    notes: Annotated[list[str], since(9), SPARSE] = msgspec.field(default_factory=list)


class Paint(Command, frozen=True, kw_only=True, tag="Paint"):
    what: Outer = Outer()


class Polish(Paint, frozen=True, kw_only=True, tag="Polish"):
    needs_level = 8


@pytest.mark.parametrize(
    ("command", "level"),
    [
        (Paint(at=NOON), 7),
        (Paint(at=NOON, what=Outer(size=9, colour="black")), 7),
        (Paint(at=NOON, what=Outer(colour="green")), 8),
        (Paint(at=NOON, what=Outer(inner=Inner(speed=2))), 9),
        (Paint(at=NOON, what=Outer(more=(Inner(), Inner(speed=2)))), 9),
        (Paint(at=NOON, what=Outer(size=9, labels={}, notes=[])), 7),
        (Paint(at=NOON, what=Outer(labels={"a": "b"})), 8),
        (Paint(at=NOON, what=Outer(notes=["a"])), 9),
        (Polish(at=NOON), 8),
        (PutJob(at=NOON, job_id="j", spec=JobSpec(name="j", script="x"), next_due=None), 7),
    ],
)
def test_a_command_needs_the_level_of_the_newest_thing_that_it_uses(command, level):
    assert needed_level(command) == level


def test_unset_fields_with_mutable_defaults_are_left_out_of_json():
    fields = write_sparse(Outer(notes=["a"]))
    assert "labels" not in fields
    assert fields["notes"] == ["a"]


def test_the_level_check_enters_dictionaries():
    ended = Ended(run="r", state=RunState.FAILED, reason=Reason.ARTIFACT_NOT_STORED)
    assert needed_level(DateResult(problems={"n1": ended})) == 8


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
        if (level := needed_level(kind(**required))) != getattr(kind, "needs_level", OLD):
            wrong[kind.__name__] = level
    assert wrong == {}


@pytest.mark.heavy
def test_no_marked_field_of_a_command_lies_in_a_container_that_the_level_check_does_not_enter():
    described = formats()
    hidden = [
        path
        for path, (_, _, level, _) in described.items()
        if level and not path.startswith("state.")
        for outer, (kind, *_) in described.items()
        if path.startswith(f"{outer}.")
        if described[".".join(path.split(".")[:2])][2] < level  # else the command's field is marked
        if any(container in kind for container in ("list(", "set("))
    ]
    assert hidden == []


@pytest.mark.parametrize("level", [OLD, NEW])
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


def cluster_of(*levels):
    """A cluster at the old level, whose nodes support these levels."""
    cluster = Cluster(*(f"n{number}" for number, _ in enumerate(levels, 1)))
    cluster.state.level = OLD
    for number, level in enumerate(levels, 1):
        introduce(cluster, f"n{number}", level)
    return cluster


def introduce(cluster, name, level):
    cluster.do(PutNode(at=NOON, node=node(name, version=FIRST_RELEASES[level], level=level)))


def raise_to(cluster, level):
    return cluster.do(RaiseLevel(at=NOON, by="node:n1", term=1, level=level))


def test_the_level_rises_when_the_last_node_runs_a_release_that_knows_it():
    cluster = cluster_of(NEW, OLD, NEW)
    assert next_level(cluster.state) == OLD
    assert raise_to(cluster, NEW).refusal.message == "feature level 8 is not supported by n2"
    introduce(cluster, "n2", NEW)
    assert next_level(cluster.state) == NEW
    assert raise_to(cluster, NEW).value == NEW
    assert raise_to(cluster, OLD).value == NEW, "it never falls"


def test_a_node_that_was_let_in_and_has_not_come_holds_the_level_back_until_it_is_removed():
    cluster = cluster_of(NEW, NEW)
    cluster.do(PutNode(at=NOON, node=node("n9", joining=True, up=False)))
    assert next_level(cluster.state) == OLD
    cluster.do(RemoveNode(at=NOON, name="n9"))
    assert next_level(cluster.state) == NEW


def test_holding_the_level_is_committed_with_commands_that_every_release_knows():
    cluster = cluster_of(NEW, NEW)
    hold = hold_level(NOON, "user:ada")
    assert isinstance(hold, PutView)
    cluster.do(hold)
    assert held_by(through_snapshot(cluster.state)) == "user:ada"
    assert next_level(cluster.state) == OLD
    assert raise_to(cluster, NEW).refusal.code == "conflict"
    release = release_level(NOON, "user:ada")
    assert isinstance(release, PutView)
    cluster.do(release)
    assert raise_to(cluster, NEW).value == NEW


def test_what_the_level_does_not_know_is_rejected_with_the_nodes_that_hold_it_back():
    cluster = cluster_of(NEW, OLD, OLD)
    wanted = Paint(at=NOON, what=Outer(colour="green"))
    with pytest.raises(NeedsUpgrade, match=r"CronCord 0\.8\.0 .*n2 \(0\.7\.0\), n3 \(0\.7\.0\)"):
        check_level(cluster.state, wanted)
    for name in ("n2", "n3"):
        introduce(cluster, name, NEW)
    cluster.do(hold_level(NOON, "user:ada"))
    with pytest.raises(NeedsUpgrade, match="user:ada holds") as caught:
        check_level(cluster.state, wanted)
    assert "release-level" in caught.value.hint
    cluster.do(release_level(NOON, "user:bob"))
    raise_to(cluster, NEW)
    check_level(cluster.state, wanted)


def enter(cluster, level):
    """Return the outcome, and the audit entry."""
    command = EnterLevel(at=NOON, by="node:n1", level=level)
    outcome = cluster.do(command)
    return outcome, audit_entry(cluster.state, 1, command, outcome)


def test_entering_a_level_asks_no_node_and_is_audited():
    cluster = cluster_of(NEW, OLD)
    outcome, entry = enter(cluster, NEW)
    assert (outcome.refusal, cluster.state.level) == (None, NEW)
    assert (entry.by, entry.action, entry.detail) == ("node:n1", "cluster.raise-level", "level 8")


def test_entering_a_level_ends_the_hold_and_keeps_the_views_of_users():
    cluster = cluster_of(NEW)
    cluster.do(hold_level(NOON, "user:ada"))
    cluster.do(PutView(at=NOON, by="user:ada", view=SavedView(listing="jobs", name="a", query="")))
    enter(cluster, NEW)
    assert (cluster.state.level, held_by(cluster.state)) == (NEW, "")
    assert [*cluster.state.views] == ["user:ada"]


@pytest.mark.parametrize("level", [OLD, NEW])
def test_entering_a_level_that_is_reached_changes_nothing(level):
    cluster = cluster_of(NEW)
    enter(cluster, NEW)
    cluster.do(hold_level(NOON, "user:ada"))
    before = cluster.state.digest()
    outcome, entry = enter(cluster, level)
    assert (outcome.is_unchanged, entry, cluster.state.digest()) == (True, None, before)


def test_entering_a_level_is_not_proposed_to_nodes_of_the_previous_release():
    with pytest.raises(NeedsUpgrade):
        check_level(cluster_of(NEW, OLD).state, EnterLevel(at=NOON, level=NEW))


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
    assert format_of(tmp_path) == b"croncord-journal-2"
    journal = LmdbJournal(tmp_path)
    journal.reach_level(NEW)
    journal.close()
    assert format_of(tmp_path) == b"croncord-journal-2, level 8"
    monkeypatch.setattr(journals, "LEVEL", OLD)
    with pytest.raises(StoreError, match="cluster at feature level 8, but this release"):
        LmdbJournal(tmp_path)
    monkeypatch.undo()
    journal = LmdbJournal(tmp_path)
    assert (journal.level, journal.entries) == (NEW, [(b"entry", 1, 1)])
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
