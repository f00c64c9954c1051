"""Who keeps a copy of what, as members come and go."""

from datetime import timedelta

import msgspec
import pytest

from croncord.domain.delegation import Entry
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.log_replicas import keepers, possible_holders
from croncord.domain.runs.record import Attempt, InputFiles, LogInfo, Reconnected, RunFiles
from croncord.logs.replication.required_copies import FOLLOW_AFTER_SECONDS, RequiredCopies
from croncord.protocol.ports import LogKey, LogStatus
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import Outcome
from croncord.state.tables.node_table import NodeTable
from tests.support.builders import node as agreed_node
from tests.unit.logs.test_log_retention import row

WHOLE = LogInfo(bytes=3, sha256="d" * 64, complete=True)
RUN = msgspec.structs.replace(
    row(1), log=WHOLE, replicas=("n1", "n2", "n3"), claimed_at=row(1).decided_at
)
KEY = LogKey(RUN.id, 1)


def test_the_keepers_are_the_replica_set_while_all_are_members():
    assert keepers("r", ("n2", "n1", "n3"), ["n1", "n2", "n3", "n4"]) == ("n2", "n1", "n3")


def test_a_removed_keeper_is_replaced_by_one_node_the_same_wherever_it_is_computed():
    members = ["n1", "n2", "n4", "n5", "n6"]
    now = keepers("r", ("n1", "n2", "n3"), members)
    assert now[:2] == ("n1", "n2")
    assert now[2] in {"n4", "n5", "n6"}
    assert keepers("r", ("n1", "n2", "n3"), members[::-1]) == now
    replacements = {keepers(f"r{n}", ("n1", "n2", "n3"), members)[2] for n in range(50)}
    assert replacements == {"n4", "n5", "n6"}


@pytest.mark.parametrize("members", [[], ["n8", "n9"]])
def test_a_replica_set_that_is_entirely_gone_is_not_replaced(members):
    assert keepers("r", ("n1", "n2"), members) == ()


def test_any_member_is_asked_for_a_log_only_after_its_whole_replica_set_has_left():
    members = ["n3", "n4", "n5", "n6"]
    assert possible_holders("r", ("n1", "n2"), members) == ["n1", "n2", *members]
    assert possible_holders("r", ("n5", "n4", "n3"), members) == ["n5", "n4", "n3"]
    assert possible_holders("r", (), members) == []


class Node:
    """What the keeper sees of a node: its state, ledger, store and replicator, in one."""

    def __init__(self, name, *, members=("n1", "n2", "n3"), rows=(), status=None):
        self.nodes = NodeTable()
        self.nodes.update({name: agreed_node(name) for name in members})
        self.open_runs = {}
        self.state = self
        self.rows = rows
        self.held = status
        self.asked = {}
        self.starts_in = {}
        self.given_up = False
        self.keeper = RequiredCopies(
            name=name, replica=self, run_history=self, follower=self, held=self
        )

    def get(self, run_id):
        return next(run for run in self.rows if run.id == run_id)

    def status(self, _key):
        return self.held

    def statuses(self, keys):
        return [self.held] * len(keys)

    def is_given_up(self, _key):
        return self.given_up

    def want(self, key, sources, closed, *, starts_in_seconds=0.0, again=False):
        self.asked[key] = (sources, closed)
        self.again = again
        self.starts_in[key] = starts_in_seconds

    @property
    def wanted(self):
        return frozenset(self.asked)


def test_a_node_without_its_copy_asks_for_it():
    node = Node("n2", rows=[RUN])
    node.keeper._consider(node.rows)
    assert node.asked == {KEY: (("n1", "n2", "n3"), WHOLE)}


@pytest.mark.parametrize("name", ["n1", "n4"])
def test_the_executing_node_and_a_replacement_ask_too(name):
    members = ("n1", "n2", "n4") if name == "n4" else ("n1", "n2", "n3")
    node = Node(name, members=members, rows=[RUN])
    node.keeper._consider(node.rows)
    assert set(node.asked) == {KEY}


def test_a_log_that_is_complete_abandoned_or_not_ours_is_not_requested():
    whole = LogStatus(size=9, complete=True, info=WHOLE)
    given_up = Node("n2", rows=[RUN])
    given_up.given_up = True
    for node in (Node("n2", rows=[RUN], status=whole), Node("n4", rows=[RUN]), given_up):
        node.keeper._consider(node.rows)
        assert node.asked == {}


def test_a_writer_declared_lost_does_not_extend_the_attempt_that_was_taken_over():
    lost = Attempt(number=1, node="n1", state=RunState.LOST, replicas=("n1", "n2", "n3"))
    run = msgspec.structs.replace(RUN, attempt=2, attempts=(lost,), replicas=("n3", "n1", "n2"))
    node = Node("n2", rows=[run])
    node.keeper._consider(node.rows)
    assert node.asked[KEY] == (("n2", "n3"), LogInfo())
    assert node.asked[LogKey(RUN.id, 2)][0] == ("n3", "n1", "n2")


def test_a_run_that_is_claimed_ahead_of_its_time_is_followed_when_it_may_have_printed():
    run = msgspec.structs.replace(RUN, state=RunState.RUNNING, finished_at=None)
    node = Node("n2")
    node.open_runs = {run.id: run}
    claim = ClaimRuns(at=run.due_at - timedelta(seconds=1), node="n1", claims=())
    node.keeper._on_applied(1, claim, Outcome(value=(run.id,)))
    assert node.starts_in == {KEY: 1 + FOLLOW_AFTER_SECONDS}
    node.keeper._consider([run])
    assert node.starts_in == {KEY: 0}, "after a restart it may have printed already"


def test_the_log_of_an_autonomous_run_is_copied_while_it_runs():
    run, time = msgspec.structs.replace(RUN, state=RunState.RUNNING), RUN.nominal_time
    node = Node("n2")
    node.runs_of_node = {"n1": [run]}.get
    entries = (Entry(time=time, at=time, action="started", job_version=1),)
    report = JobReport(job_id=run.job_id, delegation=1, job_version=1, until=time, entries=entries)
    command = ReportRuns(at=run.due_at, node="n1", instance="", member="n1", reports=(report,))
    node.keeper._on_applied(1, command, Outcome(()))
    assert node.starts_in == {KEY: FOLLOW_AFTER_SECONDS}


@pytest.mark.parametrize(("back_seconds", "again"), [(None, False), (60, True), (-60, False)])
def test_what_was_closed_is_continued_when_its_writer_is_back(back_seconds, again):
    at = RUN.due_at
    back = None
    if back_seconds is not None:  # before this attempt: it was an earlier one that came back
        back = Reconnected(lost_at=at, at=at + timedelta(seconds=back_seconds))
    run = msgspec.structs.replace(
        RUN, state=RunState.RUNNING, finished_at=None, claimed_at=at, reconnected=back
    )
    node = Node("n2")
    node.keeper._consider([run])
    assert node.again == again


def test_files_are_copied_as_their_runs_output_is():
    earlier = Attempt(
        number=1, node="n1", state=RunState.FAILED, replicas=("n1", "n2"), files=RunFiles(count=1)
    )
    left = RunFiles(count=2, bytes=1, stored=WHOLE)
    run = msgspec.structs.replace(RUN, attempt=2, attempts=(earlier,), log=LogInfo(), files=left)
    node = Node("n2", rows=[run])
    node.keeper._consider(node.rows)
    assert node.asked[LogKey(RUN.id, 2).files] == (("n1", "n2", "n3"), WHOLE)
    assert LogKey(RUN.id, 1).files not in node.asked


def test_files_that_a_run_was_given_are_copied_before_it_starts():
    left = RunFiles(count=1, stored=WHOLE)
    given = InputFiles(run=RUN.id, names={"A": "a"}, files=left, replicas=("n2", "n1"))
    waiting = msgspec.structs.replace(
        RUN, state=RunState.PENDING, claimed_at=None, replicas=(), given=given
    )
    node = Node("n1")
    command = TriggerRun(at=RUN.decided_at, job_id=RUN.job_id, run_id=RUN.id, given=given)
    node.keeper._on_applied(1, command, Outcome(waiting))
    assert node.asked == {LogKey(RUN.id, 0).files: (("n2", "n1", "n3"), WHOLE)}
