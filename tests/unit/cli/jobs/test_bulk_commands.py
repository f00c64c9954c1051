"""Job commands with several names or a tag."""

import json
import tomllib

import pytest

from croncord.cli.jobs import bulk
from croncord.client.http import Transport
from croncord.errors import OutcomeUnknown
from croncord.operations.bulk_edit import EDIT_JOBS
from croncord.operations.jobs import PAUSE_JOB
from tests.support.backend.services import ADMIN
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True)
def jobs(node):
    node.do(node.backend.job("a", tags=["team", "prod"], environment={"KEEP": "1"}))
    node.do(node.backend.job("b", tags=["team"], timeout_seconds=60))
    node.do(node.backend.job("c", tags=["other"]))


@pytest.fixture
def results(croncord):
    def run(line):
        status, out, _ = croncord("job", *line.split(), "--json")
        return status, {it["job"]: it["result"] for it in json.loads(out)}

    return run


def test_tags_narrow_the_selection_and_paused_jobs_are_unchanged(results, node):
    assert results("pause --tag team --tag prod") == (0, {"a": "paused"})
    assert results("pause --with-tag team") == (0, {"a": "unchanged", "b": "paused"})
    assert results("resume a c a") == (0, {"a": "resumed", "c": "unchanged"})
    assert [node.job(name).paused for name in "abc"] == [False, True, False]


@pytest.mark.parametrize(
    ("words", "status", "message"),
    [
        (["pause"], 2, "either job names or --with-tag"),
        (["pause", "a", "--tag", "team"], 2, "either job names or --with-tag"),
        (["edit", "--tag", "team"], 2, "either job names or --with-tag"),
        (["delete", "--yes", "--tag", ""], 2, "the tag is empty"),
        (["pause", "--tag", "taem"], 5, "no job is tagged 'taem'"),
        (["pause", "a", "typo"], 5, "job 'typo' not found"),
        (["delete", "a", "b"], 1, "add --yes"),
        (["edit", "a", "b"], 2, "the editor works only with one job"),
        (["edit", "a", "b", "--name", "x"], 2, "--name works only with one job"),
        (["edit", "a", "b", "--retries", "1000"], 1, "2 rejected"),
        (["edit", "a", "b", "--calendar", "nope", "--dry-run"], 1, "2 rejected"),
        (["run", "a", "b", "--follow"], 2, "--follow works only with one job"),
        (["edit", "a", "--timeout", "5", "--dry-run"], 0, "1 planned"),
        (["delete", "a", "--dry-run"], 0, "1 planned"),
        (["run", "--tag", "team", "--dry-run"], 0, "2 planned"),
    ],
)
def test_mistakes_and_dry_runs_change_nothing(croncord, node, words, status, message):
    before = dict(node.state.jobs)
    got, _, err = croncord("job", *words)
    assert (got, message in err) == (status, True), err
    assert dict(node.state.jobs) == before
    assert not node.state.open_runs


@pytest.mark.parametrize("answer", [False, True])
def test_a_terminal_previews_the_change_and_asks(croncord, node, monkeypatch, answer):
    monkeypatch.setattr(bulk, "can_ask", lambda: True)
    monkeypatch.setattr(bulk, "ask", lambda _: answer)
    status, _, err = croncord("job", "edit", "a", "b", "--timeout", "2m")
    assert "b: timeout_seconds: 60 -> 120" in err
    assert (status, node.job("b").timeout_seconds) == ((0, 120) if answer else (1, 60))


def test_edit_keeps_the_other_values_of_each_job(results, node):
    assert results("edit a b --timeout 1m") == (0, {"a": "updated", "b": "unchanged"})
    results("edit --with-tag team --remove-tag team --add-tag new --env X=2")
    assert [node.job(name).tags for name in "abc"] == [("prod", "new"), ("new",), ("other",)]
    assert node.job("a").environment == {"KEEP": "1", "X": "2"}


def test_an_edit_after_the_preview_stops_the_whole_edit(results, node, monkeypatch):
    def ask(_question):
        return node.do(node.backend.services.jobs.patch(ADMIN, "b", {"owner": "bob"}))

    monkeypatch.setattr(bulk, "can_ask", lambda: True)
    monkeypatch.setattr(bulk, "ask", ask)
    assert results("edit a b --owner ops") == (1, {"a": "planned", "b": "rejected"})
    assert [node.job(name).owner for name in "ab"] == ["", "bob"]


def test_an_edit_resumes_jobs_only_with_the_option(croncord, node):
    croncord("job", "pause", "a", "b")
    for options, is_paused in ((["--owner", "ops"], True), (["--no-paused"], False)):
        status, _, err = croncord("job", "edit", "a", "b", *options)
        assert (status, err, node.job("a").paused) == (0, "2 updated.\n", is_paused)


def test_a_read_only_token_can_preview_an_edit(results, node):
    edit = f"edit a b --owner ops --token {node.do(node.backend.add_token('viewer'))}"
    assert results(f"{edit} --dry-run") == (0, {"a": "planned", "b": "planned"})
    assert results(edit) == (4, {"a": "rejected", "b": "rejected"})


def test_an_edit_that_is_too_large_for_one_request_says_so(croncord, node, monkeypatch):
    monkeypatch.setattr("croncord.service.plans.bulk_patch.BODY_BYTES_MAX", 1)
    status, _, err = croncord("job", "edit", "a", "b", "--owner", "ops")
    assert (status, node.job("a").owner, node.job("b").owner) == (0, "ops", "ops")
    assert "not atomic: the jobs are saved one at a time, because the request is too large" in err


def test_an_unconfirmed_edit_is_reported_as_unknown(results, monkeypatch):
    call = Transport.call

    async def failing(self, operation, given, **options):
        if operation is EDIT_JOBS and not given.body.dry_run:
            raise OutcomeUnknown("no response")
        return await call(self, operation, given, **options)

    monkeypatch.setattr(Transport, "call", failing)
    expected = {"a": "unknown", "b": "unknown"}
    assert results("edit a b --owner ops") == (OutcomeUnknown.exit_code, expected)


def test_a_workflow_is_deleted_only_with_its_downstream_jobs(results, node):
    node.do(node.backend.job("d", after=["a"]))
    assert results("delete a b --yes") == (1, {"a": "rejected", "b": "planned"})
    assert results("delete a b d --yes") == (0, dict.fromkeys("abd", "deleted"))
    assert [job.name for job in node.state.jobs.values()] == ["c"]


def test_a_limited_token_selects_only_its_jobs_and_each_denial_is_reported(croncord, results):
    def token(role, tag):
        return croncord("token", "create", role, "--role", role, "--tag", tag)[1].strip()

    denied = (4, {"a": "rejected", "b": "rejected"})
    assert results(f"pause a b --token {token('viewer', 'team')}") == denied
    assert results(f"pause --tag team --token {token('operator', 'prod')}") == (0, {"a": "paused"})


def test_an_outage_reports_how_far_the_action_got(results, node, monkeypatch):
    call = Transport.call

    async def failing(self, operation, *args, **kwargs):
        if operation is PAUSE_JOB and node.job("a").paused:
            raise OutcomeUnknown("no response")
        return await call(self, operation, *args, **kwargs)

    monkeypatch.setattr(Transport, "call", failing)
    expected = {"a": "paused", "b": "unknown", "c": "planned"}
    assert results("pause a b c") == (OutcomeUnknown.exit_code, expected)


def test_waiting_covers_downstream_jobs_without_starting_them_twice(results, node):
    node.do(node.backend.job("d", after=["a"]))
    node.do(node.backend.job("e", after=["d"], tags=["team"]))

    async def execute():
        for _ in "abde":
            await eventually(lambda: node.state.open_runs)
            run = next(iter(node.state.open_runs.values()))
            await node.backend.launch(run.id)
            await node.backend.finish(run.id, "failed" if run.job == "e" else "succeeded")

    executing = node.start(execute())
    expected = {"a": "failed", "b": "succeeded", "e": "downstream"}
    assert results("run --tag team --wait") == (1, expected)
    executing.result()
    assert not node.state.open_runs


def test_export_by_tag(croncord):
    exported = tomllib.loads(croncord("job", "export", "--tag", "team")[1])["jobs"]
    assert [(job["name"], job["script"]) for job in exported] == [("a", "true\n"), ("b", "true\n")]


def test_deletions_print_json(croncord):
    croncord("calendar", "set", "holidays", "--date", "12-25")
    for noun, name in (("job", "a"), ("calendar", "holidays")):
        out = croncord(noun, "delete", name, "--json")[1]
        assert json.loads(out) == {noun: name, "state": "deleted"}


def test_an_advised_command_quotes_the_name(croncord, node):
    node.do(node.backend.job("DB Backup"))
    assert "`croncord job resume 'DB Backup'`" in croncord("job", "pause", "DB Backup")[1]


def test_a_tag_with_a_comma_selects_the_jobs_that_job_list_shows(croncord, results, node):
    node.do(node.backend.job("d", tags=["team,prod"]))
    node.do(node.backend.ran("d"))
    for noun, field in (("job", "name"), ("run", "job")):
        listed = json.loads(croncord(noun, "list", "--tag", "team,prod", "--json")[1])
        assert [it[field] for it in listed] == ["d"]
    assert results("delete --tag team,prod --yes") == (0, {"d": "deleted"})


def test_resuming_many_jobs_checks_them_in_one_request(croncord, node, monkeypatch):
    async def count(client, url, request):
        paths.append(request.path.rpartition("/")[2])
        return await once(client, url, request)

    for name in "xyz":
        node.do(node.backend.job(name, paused=True, tags=("many",)))
    paths, once = [], Transport._once
    monkeypatch.setattr(Transport, "_once", count)
    assert croncord("job", "resume", "--with-tag", "many")[0] == 0
    assert paths == ["jobs", "jobs:check", "resume", "resume", "resume"]
