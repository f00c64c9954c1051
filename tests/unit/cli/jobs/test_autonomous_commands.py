"""Saving, pausing and reclaiming autonomous jobs, through the CLI, the API and the pages."""

import json
from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import ANY_USER, Grant
from croncord.domain.delegation import Entry
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import tick_run_id
from croncord.features.notifications.problems.findings import _cause
from croncord.features.sources.commit_reader import _commit_job
from croncord.jobfiles.tree import read_tree
from croncord.operations import STOP_THE_HOST, STOP_THE_REMOVED_HOST, ReadInput
from croncord.service import Caller
from croncord.service.autonomous import nodes
from croncord.service.cluster.job_checks import JobChecksService
from croncord.service.problems.masking import JobMask
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.scheduling import DecideTicks, Decision, JobDecisions
from tests.support.backend.managed_source import SampleSource
from tests.support.backend.services import ADMIN
from tests.support.state.adoption_records import set_adoption

pytestmark = pytest.mark.heavy

DUMP = {"name": "dump", "script": "true\n", "schedule": "@every 24h", "target": {"nodes": ["n2"]}}
LOAD = {"name": "load", "script": "true\n", "after": [{"job": "dump", "on": "success"}]}
ON, OFF = {"autonomous": True}, {"autonomous": False}
UNCONFIRMED = "n2 has not confirmed the latest change and may still run dump"


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch):
    monkeypatch.setattr(nodes, "_CONFIRM_SECONDS", 0)


async def confirm(backend):
    [owner] = backend.replica.state.delegations.values()
    report = JobReport(
        job_id=owner.job_id,
        delegation=owner.terms.id,
        job_version=owner.terms.job_version,
        until=owner.reported_until,
        is_final=owner.terms.is_recalled,
    )
    now = backend.clock.now()
    await backend.do(ReportRuns(at=now, node="n2", instance="", member="n1", reports=(report,)))


async def add_dump(backend, *, adopted=False):
    job = await backend.job(**DUMP, **ON)
    if adopted:
        await backend.do(
            set_adoption(backend.replica.state, job.id, backend.clock.now(), node="n2")
        )
    await confirm(backend)
    return job


@pytest.fixture
def dump(node):
    return node.do(add_dump(node.backend))


@pytest.fixture
def adopted(node):
    return node.do(add_dump(node.backend, adopted=True))


@pytest.fixture
def apply(croncord, tmp_path):
    def run(*jobs, options=()):
        (tmp_path / "jobs.json").write_text(json.dumps({"jobs": jobs}))
        return croncord("job", "apply", "-f", str(tmp_path / "jobs.json"), *options)

    return run


@pytest.mark.parametrize(
    ("command", "field"),
    [
        ("edit dump --lock db", "locks"),
        ("edit dump --lock db --dry-run", "locks"),
        ("create other --command true --autonomous", "target.nodes"),
        ("create load --command true --after dump", "after"),
    ],
)
def test_what_needs_the_cluster_is_refused(croncord, dump, command, field):
    status, out, err = croncord("job", *command.split())
    assert status != 0
    assert f"{field}: " in out + err
    assert "--no-autonomous" in out + err


@pytest.mark.parametrize("others", [[], [LOAD | {"after": []}]])
def test_a_job_becomes_autonomous_only_without_dependents(node, apply, others):
    apply(DUMP, LOAD)
    assert "another job has this one in `after`" in apply(DUMP | ON)[2]
    assert apply(DUMP | ON, *others, options=["--prune"])[0] == 0
    assert node.job("dump").autonomous


@pytest.mark.parametrize(
    "command",
    ["edit dump --lock db", "edit dump dump --lock db", "create load --command true --after dump"],
)
def test_an_adopted_job_loses_the_field_with_a_warning(croncord, node, adopted, command):
    status, _, err = croncord("job", *command.split())
    assert (status, node.job("dump").autonomous) == (0, False)
    assert "is no longer autonomous" in err
    assert "autonomous True → False" in croncord("audit", "--json")[1]
    assert croncord("job", "edit", "dump", "--autonomous")[0] != 0
    assert croncord("job", "restore", "dump", "1")[0] == 0


@pytest.mark.parametrize(
    ("jobs", "stays"),
    [
        ([DUMP | {"owner": "ada"}], True),
        ([DUMP | OFF], False),
        ([DUMP | ON | {"locks": ["db"]}], False),
        ([LOAD, DUMP | ON], False),
        ([DUMP, LOAD], False),
        ([LOAD], False),
    ],
)
def test_a_file_for_an_adopted_job_is_stable(node, adopted, apply, jobs, stays):
    status, _, err = apply(*jobs)
    assert (status, node.job("dump").autonomous) == (0, stays)
    assert ("without the cluster" in err) != stays
    again = json.loads(apply(*jobs, options=["--json"])[1])
    assert {it["change"] for it in again} == {"unchanged"}


async def test_a_source_keeps_the_field_and_an_override_that_turned_it_off(backend):
    job, state = await add_dump(backend, adopted=True), backend.replica.state
    source = await SampleSource.add(backend)
    await source.sync(DUMP, manual=True, take_over=True)
    assert state.jobs[job.id].spec.autonomous
    await backend.services.jobs.patch(ADMIN.overriding("incident"), "dump", {"locks": ["db"]})
    await source.sync(DUMP)
    assert state.jobs[job.id].spec.locks == ("db",)


async def test_a_team_learns_of_unconfirmed_nodes_only_for_jobs_that_it_can_see(backend):
    await add_dump(backend, adopted=True)
    jobs, own = backend.services.jobs, Grant(role="operator", tags=("bi",), run_as=(ANY_USER,))
    team = Caller("user:bi", "viewer", "", grants=(own, Grant()))
    await jobs.create(ADMIN, LOAD | {"tags": ["bi"]})
    assert not (await jobs.get(team, "dump")).autonomous
    assert [it.nodes for it in (await jobs.unconfirmed(team, ReadInput())).items] == [["n2"]]
    limited = Caller("user:bi", "viewer", "", grants=(own,))
    assert (await jobs.unconfirmed(limited, ReadInput())).items == []


def test_a_commit_distinguishes_false_from_an_omitted_field():
    def read(job):
        files = read_tree(["a.json"], lambda _: json.dumps({"jobs": [job]}).encode())
        return _commit_job(files.definitions[0])

    assert read(DUMP | OFF).spec["autonomous"] is False
    assert read(DUMP | OFF).digest != read(DUMP).digest


def test_a_dry_run_refuses_a_change_of_every_node(dump, apply):
    changed = DUMP | ON | {"target": {"every_node": True}}
    assert "job reclaim" in apply(changed, options=["--dry-run"])[2]


@pytest.mark.parametrize(
    "command",
    [
        "job pause dump",
        "job pause dump dump",
        "job edit dump --timeout 1h",
        "job edit dump dump --timeout 1h",
        "job delete dump",
        "cluster pause",
        "node drain n2",
    ],
)
@pytest.mark.parametrize("answers", [True, False])
def test_a_change_names_only_a_node_that_does_not_confirm(
    croncord, node, dump, monkeypatch, command, answers
):
    if answers:
        monkeypatch.setattr(nodes, "_CONFIRM_SECONDS", 60)
        monkeypatch.setattr(type(node.backend.clock), "sleep", lambda *_: confirm(node.backend))
    status, _, err = croncord(*command.split())
    assert (status, UNCONFIRMED in err) == (0, not answers)


def test_the_list_follows_a_confirmation(croncord, node, dump):
    croncord("job", "pause", "dump")
    assert json.loads(croncord("job", "list", "--json")[1])[0]["unconfirmed_nodes"] == ["n2"]
    node.do(confirm(node.backend))
    assert "unconfirmed_nodes" not in croncord("job", "list", "--json")[1]


def test_a_job_that_is_not_delegated_has_a_warning(croncord, dump):
    croncord("node", "drain", "n2")
    assert "needs the cluster to start, because n2 is drained" in "".join(
        croncord("job", "show", "dump")[1:]
    )


def test_a_job_that_waits_for_a_queued_run_to_be_delegated_has_a_warning(croncord):
    croncord("job", "create", "sync", "--schedule", "@daily", "--command", "true")
    run_id = json.loads(croncord("job", "run", "sync", "--json")[1])["id"]
    shown = "".join(croncord("job", "edit", "sync", "--autonomous", "--node", "n2")[1:])
    assert f"needs the cluster to start, because run {run_id} is queued" in shown
    croncord("run", "kill", run_id)
    assert "needs the cluster" not in "".join(croncord("job", "show", "sync")[1:])


async def cut_off(backend):
    """Mark n2 as down, and return the ID of the run that it does not report."""
    state, now = backend.replica.state, backend.clock.now()
    job = state.job_named("dump")
    due, run_id = job.next_due, tick_run_id(job, job.next_due)
    decision = Decision(
        run_id=run_id,
        nominal_time=due,
        due_at=due,
        trigger=Trigger.SCHEDULE,
        state=RunState.PENDING,
    )
    times = JobDecisions(
        job_id=job.id, job_version=1, due=due, next_due=due + timedelta(1), decisions=(decision,)
    )
    await backend.do(MarkNodes(at=now, term=state.term, down=("n2",)))
    await backend.do(DecideTicks(at=now, term=state.term, jobs=(times,)))
    return run_id


def test_reclaim_takes_the_job_only_from_a_node_that_is_down(croncord, node, dump):
    assert "Nothing was changed" in "".join(croncord("job", "reclaim", "dump")[1:])
    assert "that are up: n2" in croncord("job", "reclaim", "dump", "--node", "n2")[2]
    node.do(cut_off(node.backend))
    croncord("job", "pause", "dump")
    assert "job reclaim" not in croncord("job", "resume", "dump")[2]
    assert (
        "job reclaim dump" in croncord("job", "edit", "dump", "--node", "n1", "--no-autonomous")[2]
    )
    _, out, err = croncord("job", "reclaim", "dump", "--json")
    assert json.loads(out) == {"name": "dump", "nodes": ["n2"]}
    assert "service is stopped" in err
    assert not node.state.delegations


def test_commands_say_that_an_unreported_run_may_have_started(croncord, node, dump):
    run_id = node.do(cut_off(node.backend))
    assert "may already have started it" in " ".join(croncord("job", "why", "dump")[1].split())
    assert "n2 has not reported" in croncord("run", "kill", "dump")[2]
    assert croncord("job", "reclaim", "dump")[0] == 0
    assert "may have run on n2" in croncord("run", "show", run_id)[1]
    assert "n2 has not reported" in croncord("run", "logs", run_id)[2]
    assert "only n2 can report" in croncord("run", "close", run_id, "--state", "failed")[2]
    assert "may already have run it" in croncord("run", "rerun", run_id)[2]


@pytest.mark.full
async def test_pages_offer_only_what_works_on_an_unreported_run(backend, page_client):
    await add_dump(backend)
    await page_client.sign_in()
    run_id = await cut_off(backend)
    job_page = await page_client.text("/jobs/dump")
    assert "The cluster cannot reach n2" in job_page
    assert "/jobs/dump/reclaim" in job_page
    assert "/kill" not in job_page + await page_client.text(f"/runs/{run_id}")
    await page_client.post("/jobs/dump/reclaim", nodes="n2")
    lost = await page_client.text(f"/runs/{run_id}")
    assert "may not have started" in lost
    assert "/resolve" not in lost


async def test_the_pages_of_deleted_jobs_name_the_node(backend, page_client):
    job = await add_dump(backend)
    await page_client.sign_in()
    await backend.services.jobs.delete(ADMIN, "dump")
    assert "may still run on n2" in await page_client.text("/deleted-jobs")
    assert UNCONFIRMED in await page_client.text(f"/deleted-jobs/{job.id}")


async def lose(backend):
    run_id, state = await cut_off(backend), backend.replica.state
    at = state.open_runs[run_id].report_by
    await backend.do(ExpireReports(at=at, term=state.term, limit=1))
    return run_id


@pytest.mark.parametrize("jobs", [["dump"], ["dump", "dump"]])
def test_a_manual_run_warns_of_the_former_node(croncord, node, dump, jobs):
    node.do(cut_off(node.backend))
    assert "starts scheduled runs" in croncord("job", "edit", "dump", "--node", "n1")[2]
    text = " ".join("".join(croncord("job", "run", *jobs)[1:]).split())
    assert "cannot reach n2, which may still run this job" in text
    assert "Started" not in text


def test_a_bulk_rerun_leaves_out_what_may_be_reported(croncord, node, dump):
    run_id = node.do(lose(node.backend))
    for selection in ("--all", "--job=dump"):
        assert "may still report" in croncord("failure", "rerun", selection)[1]
    assert not node.state.open_runs
    status, _, err = croncord("failure", "rerun", "--run", run_id)
    assert (status, "may have done the work" in err) == (0, True)


def test_a_bulk_rerun_includes_a_reclaimed_run(croncord, node, dump):
    node.do(lose(node.backend))
    croncord("job", "reclaim", "dump")
    assert croncord("failure", "rerun", "--all")[0] == 0


def test_a_new_job_warns_of_a_deleted_namesake(croncord, dump):
    croncord("job", "delete", "dump")
    assert f"job purge {dump.id}" in croncord("job", "create", "dump", "--command", "true")[2]
    assert croncord("job", "purge", dump.id, "--yes")[0] == 0
    assert "same name" not in "".join(croncord("job", "show", "dump")[1:])


def test_a_restore_names_the_unreachable_node(croncord, node, dump):
    node.do(cut_off(node.backend))
    croncord("job", "delete", "dump")
    assert UNCONFIRMED in croncord("job", "restore", "dump")[2]


def test_a_dependent_names_the_unreachable_node(node, adopted, apply):
    node.do(cut_off(node.backend))
    assert UNCONFIRMED in apply(LOAD)[2]


def test_an_unreported_run_is_neither_queued_nor_without_a_node(croncord, node, dump):
    node.do(cut_off(node.backend))
    assert "no report yet" in croncord("job", "list")[1]
    assert "unreported by its node" in croncord("run", "list")[1]
    assert not node.backend.services.runs.active_counts(ADMIN)
    checks = node.backend.services.get(JobChecksService).checks(ADMIN, ReadInput())
    assert node.do(checks).items == []


def test_the_warning_comes_before_a_node_is_removed(croncord, node, dump, monkeypatch):
    notes = []
    monkeypatch.setattr(
        "croncord.cli.cluster.nodes.note", lambda it: notes.append((it, "n2" in node.state.nodes))
    )
    croncord("node", "remove", "n2", "--force")
    assert notes[0] == (f"warning: {STOP_THE_REMOVED_HOST}", True)


@pytest.mark.full
async def test_pages_do_not_take_silence_for_a_failure(backend, page_client):
    await add_dump(backend)
    await page_client.sign_in()
    await lose(backend)
    await backend.services.jobs.patch(ADMIN, "dump", {"target": {"nodes": ["n1"]}})
    page = await page_client.text("/jobs/dump")
    assert "<code>croncord job reclaim dump</code>" in page
    assert "Lost: n2 has not reported the run" in page
    assert "Failed" not in page
    assert "Rerun" not in await page_client.text("/")
    run = await backend.services.jobs.run(ADMIN, "dump")
    assert "may be done twice" in await page_client.text(f"/runs/{run.id}")


def test_a_run_that_was_lost_while_running_may_still_be_reported(croncord, node, dump):
    run_id, state = node.do(cut_off(node.backend)), node.state
    due = state.open_runs[run_id].nominal_time
    [owner] = state.delegations.values()
    entry = Entry(time=due, at=due, action="started", job_version=1)
    report = JobReport(
        job_id=dump.id, delegation=owner.terms.id, job_version=1, until=due, entries=(entry,)
    )
    lost = Conclusion(run_id=run_id, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    for command in (
        MarkNodes(at=due, term=state.term, up=("n2",)),
        ReportRuns(at=due, node="n2", instance="", member="n1", reports=(report,)),
        MarkNodes(at=due, term=state.term, down=("n2",)),
        ConcludeRuns(at=due, term=state.term, conclusions=(lost,)),
    ):
        node.do(node.backend.do(command))
    assert "stopped responding" in _cause(JobMask([]), state.lost[run_id]).message
    assert croncord("run", "show", run_id)[1].startswith("dump lost: n2 stopped responding.\n")
    assert "n2 stopped responding" in croncord("run", "list")[1]
    assert "lost: n2 stopped responding" in " ".join(croncord("failure", "list")[1].split())
    assert "may still report" in croncord("failure", "rerun", "--all")[1]
    for reference in (["dump"], ["dump", "--all"], [run_id]):
        assert "only after a reconnect" in croncord("run", "kill", *reference)[2]
        assert state.lost[run_id].kill
    status, _, err = croncord("run", "kill", run_id, "--wait")
    assert (status, "may still be running on n2" in err) == (1, True)
    node.do(node.backend.do(MarkNodes(at=due, term=state.term, up=("n2",))))
    assert "has no active run" in croncord("run", "kill", "dump")[2]


@pytest.mark.parametrize("options", [[], ["--all"]])
def test_a_lost_unreported_run_has_not_finished(croncord, node, dump, options):
    run_id = node.do(lose(node.backend))
    for reference in ("dump", run_id):
        status, _, err = croncord("run", "kill", reference, *options)
        assert (bool(status), "n2 has not reported the run" in err) == (True, True)


def test_killing_all_runs_fails_for_an_unreported_one_after_the_others(croncord, node, dump):
    node.do(lose(node.backend))
    manual = node.do(node.backend.services.jobs.run(ADMIN, "dump"))
    assert "has 2 active runs" in croncord("run", "kill", "dump")[2]
    status, _, err = croncord("run", "kill", "dump", "--all")
    assert (bool(status), "n2 has not reported the run" in err) == (True, True)
    assert node.state.run(manual.id).state is RunState.KILLED


def test_a_purge_waits_for_the_kill_to_reach_the_node(croncord, node, dump):
    status, _, err = croncord("job", "delete", "dump", "--kill", "--purge")
    assert (bool(status), "has not reached n2 yet" in err) == (True, True)
    assert STOP_THE_HOST not in err
    node.do(confirm(node.backend))
    assert croncord("job", "purge", "dump", "--yes")[0] == 0


def test_a_deletion_with_a_purge_warns_of_unrecorded_runs(croncord, dump):
    status, _, err = croncord("job", "delete", "dump", "--purge")
    assert (status, STOP_THE_HOST in err) == (0, True)
