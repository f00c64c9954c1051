"""No replicated command changes more than its row in `command_table.py` says."""

import re
from collections import defaultdict
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL
from croncord.state.apply import apply
from croncord.state.command import LeaderCommand
from croncord.state.commands import COMMAND_TYPES
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.heartbeats import AttachPingLog
from croncord.state.plans.batch import ApplyJobs
from croncord.state.plans.staging import STAGED
from croncord.state.runs.results import FinishRuns
from croncord.state.sources.apply import ApplySource
from croncord.state.state import ClusterState
from tests.recording import scene
from tests.recording.journals_of_release import scenes
from tests.support.web.access_table import ROW_OF
from tests.unit.service.auth.command_table import AREAS, EFFECTS, RIGHTS, ROWS

ADVICE = "Review whose right covers it, then update tests/unit/service/auth/command_table.py."
UNIT_TESTS = Path(__file__).parents[2]
AREA_OF = {table: area for area, tables in AREAS.items() for table in tables.split()}
ROW_BY_COMMAND = {row.command: row for row in ROWS}


def test_every_command_has_one_row():
    commands = sorted(kind.__name__ for kind in COMMAND_TYPES)
    assert sorted(row.command for row in ROWS) == commands, ADVICE


def test_every_table_is_in_one_area():
    listed = [table for tables in AREAS.values() for table in tables.split()]
    assert sorted(listed) == sorted(ClusterState().tables()), ADVICE


def test_the_leader_has_exactly_the_commands_of_a_leader():
    expected = {kind.__name__ for kind in COMMAND_TYPES if issubclass(kind, LeaderCommand)}
    assert {row.command for row in ROWS if row.right == "leader"} == expected


def test_the_call_of_a_row_needs_its_right():
    """`tests/unit/web/test_permissions.py` tries each call with each kind of caller."""
    answers = {row.command: ROW_OF[row.call].may if row.call else "" for row in ROWS}
    assert answers == {row.command: RIGHTS[row.right].answers for row in ROWS}


def test_rows_use_exactly_the_defined_areas_and_effects():
    assert {area for row in ROWS for area in row.changes.split()} == AREAS.keys()
    assert {effect for row in ROWS for effect in row.second_jobs.split()} == EFFECTS.keys()


@pytest.mark.parametrize("effect", EFFECTS)
def test_an_effect_on_a_second_job_names_tests_that_exist(effect):
    assert EFFECTS[effect].tests
    for test in EFFECTS[effect].tests:
        path, name = test.split("::")
        assert re.search(rf"def {name}\(", (UNIT_TESTS / path).read_text()), test


@pytest.mark.heavy
def test_no_command_of_a_scene_exceeds_its_row(monkeypatch):
    observed = defaultdict(set)

    def observing_apply(state, command):
        change = Change(state, command)
        outcome = apply(state, command)
        name = type(command).__name__
        observed[name] |= change.areas()
        if RIGHTS[ROW_BY_COMMAND[name].right].is_limited:
            observed[name] |= change.second_jobs(outcome)
        return outcome

    monkeypatch.setattr(scene, "apply", observing_apply)
    monkeypatch.setattr(scene.Scene, "LEVEL", LEVEL)  # `scenes` sets it, and this restores it
    # Snapshots and invariants take most of the time, and the tests of the journals cover them.
    monkeypatch.setattr(scene.Recorded, "snapshot", lambda _: b"")
    monkeypatch.setattr(ClusterState, "check", lambda _: None)
    list(scenes(LEVEL))

    assert ROW_BY_COMMAND.keys() - observed.keys() == set(), "Use each command in a scene."
    excess = {row.command: observed[row.command] - allowed(row) for row in ROWS}
    assert {command: found for command, found in excess.items() if found} == {}, ADVICE
    # The observation itself works: it finds the effects that the scenes are known to have.
    assert {"downstream definition", "upstream definition"} <= observed["PutJob"]
    assert "downstream runs" in observed["CancelBackfill"]


def allowed(row):
    areas = set(row.changes.split())
    if "runs" in areas:
        areas.add("alerts")
    return areas | {EFFECTS[name].observed for name in row.second_jobs.split()}


class Change:
    """Remembers the state before a command, and describes what has changed since."""

    def __init__(self, state, command):
        self._state = state
        self._named = named_jobs(state, command)
        self._digests = digests(state)
        self._jobs = state.jobs.copy_entries()
        self._runs = state.open_runs.copy_entries()
        self._deleted = set(state.deleted_jobs)

    def areas(self):
        found = {area for (area, _), _ in digests(self._state).items() - self._digests.items()}
        if self._jobs_with_another(definition):
            found.add("jobs")
        if self._jobs_with_another(requested_pause):
            found.add("pauses")
        return found

    def second_jobs(self, outcome):
        """Describe the changes to jobs that the command does not name, such as `downstream runs`."""
        runs = self._state.open_runs
        both = (*self._runs.values(), *runs.values())
        changed_runs = [it for it in both if self._runs.get(it.id) is not runs.get(it.id)]
        changed = {
            "definition": self._jobs_with_another(definition),
            "pause": self._jobs_with_another(requested_pause),
            "runs": {run.job_id for run in (*changed_runs, *outcome.rows)},
            "undo": self._deleted.symmetric_difference(self._state.deleted_jobs),
        }
        return {
            f"{self._relation(job_id)} {what}"
            for what, job_ids in changed.items()
            for job_id in job_ids - self._named
        }

    def _jobs_with_another(self, part):
        before, after = self._jobs, self._state.jobs
        replaced = (it for it in {*before, *after} if before.get(it) is not after.get(it))
        return {it for it in replaced if part(before.get(it)) != part(after.get(it))}

    def _relation(self, job_id):
        edges = dependencies(self._jobs) | dependencies(self._state.jobs)
        if any((job_id, named) in edges for named in self._named):
            return "upstream"
        reached = set(self._named)
        while more := {down for up, down in edges if up in reached} - reached:
            reached |= more
        return "downstream" if job_id in reached else "unrelated"


def digests(state):
    """Return a value for each part of the state, by area and name."""
    found = {(AREA_OF[name], name): table.digest for name, table in state.tables().items()}
    return found | {
        ("pauses", "paused"): state.paused,
        ("accounts", "session_key"): state.session_key,
        ("settings", "cluster_id"): state.cluster_id,
        ("settings", "level"): state.level,
    }


def definition(job):
    return job and (replace(job.spec, paused=False), job.rights, job.version)


def requested_pause(job):
    return job is not None and job.spec.paused and not job.is_auto_paused


def dependencies(jobs):
    """Return the IDs of each upstream job and its downstream job."""
    ids = {job.name: job.id for job in jobs.values()}
    return {(ids.get(name), job.id) for job in jobs.values() for name in job.spec.upstream_jobs}


def named_jobs(state, command):
    """Return the IDs of the jobs for which a service checks the caller's rights."""
    match command:
        case ApplyJobs(batch=batch) | ApplySource(batch=batch):
            return jobs_of_batch(state, batch)
        case PurgeJobs():
            return set(command.job_ids)
        case AttachPingLog():
            return {command.run.job_id}
        case FinishRuns():
            return jobs_of_runs(state, [result.run_id for result in command.results])
    if hasattr(command, "job_id"):
        return {command.job_id}
    return jobs_of_runs(state, [getattr(command, "run_id", "")])


def jobs_of_runs(state, run_ids):
    return {run.job_id for run in map(state.run, run_ids) if run}


def jobs_of_batch(state, batch):
    staged = STAGED.of(state)
    data = b"".join(staged[it].data for it in batch.part_ids if it in staged) + batch.data
    try:
        return {step["job_id"] for step in msgspec.msgpack.decode(data)}
    except msgspec.DecodeError:  # the batch is empty, or is rejected
        return set()
