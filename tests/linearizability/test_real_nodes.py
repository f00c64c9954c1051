"""Three real nodes are linearizable under faults, and nodes with a planted bug are not."""

import os
import random

import pytest

from tests.linearizability.faults import Faults
from tests.linearizability.history import (
    NotLinearizable,
    check_coverage,
    check_linearizable,
    count_outcomes,
)
from tests.linearizability.workload import Workload
from tests.support.nodes.fleet import Fleet, FleetNode, free_ports
from tests.support.nodes.raft_links import Links

pytestmark = [pytest.mark.slow, pytest.mark.cluster]

LOST_WRITE = """
from msgspec.structs import replace
from croncord.state.jobs import PutJob
from croncord.state.state import Outcome

propose = RaftReplica.propose

async def acknowledge_one_write_without_committing(self, command, **options):
    if isinstance(command, PutJob) and "own-" in command.spec.name and self.status().name == "n1":
        old = self.state.jobs.get(command.job_id)
        if old and old.version == command.expect_version:
            RaftReplica.propose = propose
            return Outcome(value=replace(old, version=old.version + 1, spec=command.spec))
    return await propose(self, command, **options)

RaftReplica.propose = acknowledge_one_write_without_committing
"""
UNCONFIRMED_READS = """
async def no_barrier(self, **options):
    pass

RaftReplica.barrier = no_barrier
"""


def with_bug(code):
    imports = "from croncord.__main__ import main\nfrom croncord.raft.replica import RaftReplica"
    return "-c", f"{imports}\n{code}\nraise SystemExit(main())"


def record(directory, faults, seed, program=FleetNode.PROGRAM):
    fleet = Fleet(directory).running(program)
    with Links(fleet, free_ports) as links, fleet:
        with Workload(fleet, seed) as workload:
            Faults(fleet, links, workload).inject(faults)
        workload.read_everything()
    return workload.history


def test_api_is_linearizable_under_faults(checker, tmp_path):
    seed = int(os.environ.get("CRONCORD_TEST_SEED", random.randrange(2**32)))
    faults = [*Faults.ALL] * int(os.environ.get("CRONCORD_TEST_ROUNDS", "5"))
    assert faults, "CRONCORD_TEST_ROUNDS must be at least 1"
    random.Random(seed).shuffle(faults)
    print(f"{seed=} {faults=}")  # noqa: T201
    history = record(tmp_path, faults, seed)
    print(len(history), "requests:", sorted(count_outcomes(history).items()))  # noqa: T201
    check_linearizable(checker, history, tmp_path)
    check_coverage(history)


def test_one_planted_lost_write_is_found(checker, tmp_path):
    history = record(tmp_path, ["pause_leader"] * 2, 0, with_bug(LOST_WRITE))
    with pytest.raises(NotLinearizable, match="own-"):
        check_linearizable(checker, history, tmp_path)
    assert len([*tmp_path.glob("*.html")]) == 1


def test_planted_stale_reads_are_found(checker, tmp_path):
    history = record(tmp_path, ["pause_leader"] * 2, 0, with_bug(UNCONFIRMED_READS))
    with pytest.raises(NotLinearizable):
        check_linearizable(checker, history, tmp_path)
