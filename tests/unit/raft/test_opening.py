"""A Raft log is read from the point where it reaches a known feature level."""

from datetime import UTC, datetime

import pytest

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.model import JobSpec
from croncord.domain.node_model import Node
from croncord.raft.applier import Applier, Unappliable
from croncord.raft.opening import LogOpener
from croncord.state.cluster.feature_level import (
    EnterLevel,
    RaiseLevel,
    held_by,
    hold_level,
    release_level,
)
from croncord.state.cluster.nodes import PutNode
from croncord.state.commands import encode_command
from croncord.state.envelope import wrap
from croncord.state.jobs import PutJob
from croncord.upgrades import old_log
from croncord.upgrades.old_log import ConversionFailed

pytestmark = pytest.mark.heavy

AT = datetime(2026, 1, 1, tzinfo=UTC)
ENTER = EnterLevel(at=AT, by="node:n1", level=LEVEL)
RAISE = RaiseLevel(at=AT, by="node:n1", term=1, level=OLDEST_LEVEL)
NODE = PutNode(
    at=AT,
    node=Node(name="n1", http="", raft="", version="0.7.0", level=7, joined_at=AT, changed_at=AT),
)


def job(name):
    spec = JobSpec(name=name, script="true")
    return PutJob(at=AT, by="user:ada", job_id=name, spec=spec, next_due=None)


class Reader:
    def __init__(self):
        self.applier = Applier(level=OLDEST_LEVEL)
        self.opener = LogOpener(self.applier)
        self.audited = []
        self.applier.subscribe(lambda _i, _c, outcome: self.audited.extend(outcome.audit_entries))

    def read(self, *commands):
        for command in commands:
            index = self.applier.applied_index + 1
            entry = wrap(index.to_bytes(16), encode_command(command))
            if not self.opener.apply(index, entry):
                self.opener.adopt(index, entry, self.opener.convert(entry))
            assert self.applier.applied_index == index
        return self.applier.state


@pytest.fixture
def no_converter(monkeypatch, tmp_path):
    monkeypatch.setattr(old_log, "ARCHIVE", tmp_path / "missing.zip")


def test_a_new_cluster_begins_at_the_newest_level_without_the_converter(no_converter):
    state = Reader().read(ENTER, job("a"))
    assert (state.level, [*state.jobs]) == (LEVEL, ["a"])


def test_old_entries_take_effect_at_the_entry_that_ends_them():
    reader = Reader()
    assert not reader.read(job("old"), hold_level(AT, "user:ada")).jobs
    state = reader.read(ENTER, ENTER, job("new"))
    assert (state.level, [*state.jobs], held_by(state)) == (LEVEL, ["old", "new"], "")
    assert [
        (it.index, it.action, it.chain.sequence if it.chain else None) for it in reader.audited
    ] == [
        (1, "job.create", None),
        (2, "cluster.hold-level", None),
        (3, "cluster.raise-level", 1),
        (5, "job.create", 2),
    ]


def test_a_log_of_0_7_0_opens_where_its_level_was_raised_and_not_where_that_was_rejected():
    reader = Reader()
    assert not reader.read(NODE, job("old"), hold_level(AT, "user:ada"), RAISE).jobs
    state = reader.read(release_level(AT, "user:ada"), RAISE, job("new"))
    assert (state.level, [*state.jobs]) == (OLDEST_LEVEL, ["old", "new"])


def test_a_failed_conversion_names_its_cause_and_applies_nothing(no_converter):
    reader = Reader()
    with pytest.raises(ConversionFailed, match=r"missing\.zip"):
        reader.read(job("old"), ENTER)
    assert (reader.applier.applied_index, reader.audited) == (1, [])


def test_an_unreadable_entry_stops_the_node():
    with pytest.raises(Unappliable, match="Cannot read Raft entry 2"):
        Reader().opener.apply(2, b"\xc1")
