import json
import os
import signal
import subprocess
import sys

import pytest

from croncord.__main__ import main
from croncord.cli.runs import log_stream
from croncord.domain.runs.lifecycle import LOGS_NOT_STORED
from croncord.domain.runs.record import Execution, LogInfo, Messages
from croncord.errors import NoLeader
from croncord.features.search.service import SearchService
from tests.support.backend.services import STDERR
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.cli.runs.test_container_run_records import page_text

pytestmark = pytest.mark.heavy


@pytest.fixture
def job(node):
    node.do(node.backend.job("backup"))


async def next_run(backend):
    """Return the id of the open run as soon as there is one."""
    await eventually(lambda: backend.replica.state.open_runs)
    return next(iter(backend.replica.state.open_runs))


async def play(backend, *output, state="succeeded"):
    """Be the node: take the next run, write, finish."""
    run = await next_run(backend)
    await backend.launch(run)
    for data in output:
        await backend.write(run, data)
    await backend.finish(run, state)


@pytest.mark.usefixtures("job")
def test_a_job_is_started_and_its_run_listed_and_shown(croncord, node):
    status, out, _ = croncord("job", "run", "backup", "--env", "A=1", "--node", "n2")
    assert status == 0
    run = out.split()[2]
    assert out == f"Started run {run} of backup.\n"
    assert node.state.open_runs[run].environment == {"A": "1"}
    assert node.state.open_runs[run].target == "n2"
    _, listed, _ = croncord("run", "list", "--state", "pending")
    assert listed.splitlines()[1].startswith(f"{run}  backup")
    assert croncord("job", "history", "backup")[1].splitlines()[1].startswith(f"{run}  backup")
    _, shown, _ = croncord("run", "show", run)
    assert shown.startswith("backup pending.\n")
    assert "token:admin" in shown


@pytest.mark.usefixtures("fixed_date", "job")
def test_a_run_at_a_later_time_says_when_and_how_it_is_taken_back(croncord, node):
    status, out, _ = croncord("job", "run", "backup", "--at", "2198-01-31T22:00:00Z")
    run = out.split()[1]
    assert status == 0
    assert out.startswith(f"Run {run} of backup starts at 2198-01-31 22:00:00 UTC")
    assert f"croncord run kill {run}" in out
    assert node.state.open_runs[run].is_later


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize(
    ("state", "status", "said"),
    [("succeeded", 0, "backup succeeded on n1"), ("failed", 1, "backup failed on n1")],
)
def test_waiting_for_a_run_prints_its_result(croncord, node, state, status, said):
    playing = node.start(play(node.backend, state=state))
    ended, out, _ = croncord("job", "run", "backup", "--wait")
    playing.result()
    assert ended == status
    assert out.startswith(said)


@pytest.mark.usefixtures("job")
def test_following_a_run_prints_its_output_alone_on_standard_output(croncord, node):
    playing = node.start(play(node.backend, b"\xff\x00 one\r\n", b"two", state="failed"))
    status, out, err = croncord("job", "run", "backup", "--follow")
    playing.result()
    assert (status, out) == (1, "\\xff\x00 one\r\ntwo")
    assert err.startswith("Run ")
    assert "backup failed on n1" in err
    assert err.endswith(", exit code 1.\n")


@pytest.mark.usefixtures("job")
def test_the_answer_to_wait_can_be_json(croncord, node):
    playing = node.start(play(node.backend))
    _, out, _ = croncord("job", "run", "backup", "--wait", "--json")
    playing.result()
    assert json.loads(out)["state"] == "succeeded"


@pytest.mark.parametrize(
    ("file", "text", "options", "tried"),
    [
        ("sweep.sh", "echo 1\n", (), ("new job", "echo 1\n", {})),
        ("sweep.sh", "echo 1\n", ("--job", "backup"), ("backup", "echo 1\n", {"A": "1"})),
        ("new.toml", 'name = "new"\nscript = "echo 2"', (), ("new", "echo 2", {})),
    ],
)
def test_a_file_is_tried_without_saving_it(croncord, node, tmp_path, file, text, options, tried):
    node.do(node.backend.job("backup", environment={"A": "1"}))
    (tmp_path / file).write_text(text)

    async def play_trial():
        run = node.state.open_runs[await next_run(node.backend)]
        spec = node.state.job_version(run.job_id, 1).spec
        await play(node.backend, b"out\n", state="failed")
        return spec

    playing = node.start(play_trial())
    status, out, err = croncord("job", "try", str(tmp_path / file), *options)
    spec = playing.result()
    assert (spec.name, spec.script, spec.environment) == tried
    assert (status, out) == (1, "out\n")
    assert err.startswith("Test run ")
    assert list(node.state.jobs) == [node.state.job_named("backup").id]


def test_a_test_run_with_json_sends_its_logs_to_standard_error(croncord, node, tmp_path):
    (tmp_path / "t.sh").write_text("true")
    playing = node.start(play(node.backend, b"out\n", state="failed"))
    status, out, err = croncord("job", "try", str(tmp_path / "t.sh"), "--json")
    playing.result()
    assert (status, json.loads(out)["state"]) == (1, "failed")
    assert "out\n" in err


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize("logged", ["", "no such volume"])
@pytest.mark.parametrize("command", ["run backup --wait", "run backup --follow", "try {}"])
def test_the_cause_of_a_failed_start_is_printed_once(croncord, node, tmp_path, command, logged):
    (tmp_path / "t.sh").write_text("true")

    async def refuse():
        run = await next_run(node.backend)
        await node.backend.launch(run)
        await node.backend.write(run, f"{logged}\n".encode())
        await node.backend.finish(
            run, "failed", reason="start_failed", detail="no such volume", excerpt=logged
        )

    playing = node.start(refuse())
    status, out, err = croncord("job", *command.format(tmp_path / "t.sh").split())
    playing.result()
    assert (status, (out + err).count("no such volume")) == (1, 1)


def test_only_one_job_is_tried_at_a_time(croncord, tmp_path):
    path = tmp_path / "jobs.json"
    path.write_text('{"jobs": [{"name": "a", "script": "1"}, {"name": "b", "script": "1"}]}')
    assert "defines 2 jobs" in croncord("job", "try", str(path))[2]
    assert "Omit --job" in croncord("job", "try", str(path), "--job", "a")[2]


EVERY_BYTE = bytes(range(256)) * 40


@pytest.fixture
def printed(node, capfdbinary):
    """Run a command and return the very bytes it prints."""

    def run(*arguments):
        capfdbinary.readouterr()
        assert main(arguments) == 0
        return capfdbinary.readouterr().out

    return run


async def until_printed(first):
    """Wait for the command that `printed` runs: what it prints is caught in a file."""
    await eventually(lambda: os.fstat(1).st_size >= len(first))


@pytest.mark.usefixtures("job")
def test_output_comes_back_byte_for_byte(printed, node):
    run = node.do(node.backend.ran("backup", EVERY_BYTE, b"caf\xc3", b"\xa9\n"))
    assert printed("run", "logs", run) == EVERY_BYTE + "café\n".encode()
    assert printed("run", "logs", "-f", run) == EVERY_BYTE + "café\n".encode()


@pytest.mark.usefixtures("job")
def test_one_stream_can_be_read_alone(printed, node):
    async def both(backend):
        run = (await backend.run("backup")).id
        await backend.launch(run)
        await backend.write(run, b"out\n")
        await backend.write(run, b"err\n", stream=STDERR)
        await backend.finish(run)
        return run

    run = node.do(both(node.backend))
    assert printed("run", "logs", run) == b"out\nerr\n"
    assert printed("run", "logs", "--stream", "stderr", run) == b"err\n"


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize(
    ("lines", "shown"),
    [("0", b""), ("1", b"7"), ("2", b"6\n7"), ("3", b"5\n6\n7"), ("99", b"1\n2\n3\n4\n5\n6\n7")],
)
def test_the_tail_has_exactly_that_many_lines(printed, node, lines, shown):
    run = node.do(node.backend.ran("backup", b"1\n2\n3\n", b"4", b"\n5\n6\n", b"7"))
    assert printed("run", "logs", "--tail", lines, run) == shown
    assert printed("run", "logs", "--tail", lines, "-f", run) == shown


@pytest.mark.usefixtures("job")
def test_following_continues_after_the_node_was_away(printed, node, monkeypatch):
    """The node stops serving in the middle and comes back; not a byte is lost or doubled."""
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.write(run, b"before\n"))

    failures, spend = [], log_stream._RetryWindow.spend

    def count_failure(patience, failure):
        failures.append(failure)
        spend(patience, failure)

    monkeypatch.setattr(log_stream._RetryWindow, "spend", count_failure)
    monkeypatch.setattr(log_stream, "_PAUSE_SECONDS", 0.01)

    async def restart():
        await until_printed(b"before\n")
        await node.stop_server_async()
        await node.backend.write(run, b"while away \xff\n")
        await eventually(lambda: len(failures) >= 3, "refused reconnections")
        await node.start_server_async()
        await until_printed(b"before\nwhile away \xff\n")
        await node.backend.write(run, b"after\n")
        await node.backend.finish(run)

    restarting = node.start(restart())
    assert printed("run", "logs", "-f", run) == b"before\nwhile away \xff\nafter\n"
    restarting.result()


@pytest.mark.usefixtures("job")
def test_following_from_the_tail_continues_where_the_tail_ended(printed, node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.write(run, b"1\n2\n3\n"))

    async def more():
        await until_printed(b"3\n")
        await node.backend.write(run, b"4\n")
        await node.backend.finish(run)

    writing = node.start(more())
    assert printed("run", "logs", "-f", "--tail", "1", run) == b"3\n4\n"
    writing.result()


@pytest.mark.usefixtures("job")
def test_following_waits_for_a_run_that_has_not_started(printed, node):
    run = node.do(node.backend.run("backup")).id
    playing = node.start(play(node.backend, b"late\n"))
    assert printed("run", "logs", "--follow", run) == b"late\n"
    playing.result()


@pytest.mark.usefixtures("job")
def test_a_run_is_killed_once(croncord, node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    status, out, _ = croncord("run", "kill", run, "--grace", "3")
    assert (status, out) == (0, f"Kill requested for run {run} of backup.\n")
    assert node.state.open_runs[run].kill.grace_seconds == 3
    assert "pending: the node has not confirmed the kill yet" in croncord("run", "show", run)[1]
    node.do(node.backend.finish(run, "killed", signal=15))
    status, _, err = croncord("run", "kill", run)
    assert status == 6
    assert "already finished" in err


@pytest.mark.usefixtures("job")
def test_waiting_for_a_kill_reports_when_it_is_done(croncord, node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))

    async def die():
        await eventually(lambda: node.state.open_runs[run].kill is not None)
        await node.backend.finish(run, "killed", signal=9)

    dying = node.start(die())
    status, out, _ = croncord("run", "kill", run, "--wait")
    dying.result()
    assert status == 0
    assert out.startswith("backup killed")


@pytest.mark.usefixtures("job")
def test_a_shown_run_has_its_result_and_its_output_size(croncord, node):
    run = node.do(node.backend.ran("backup", b"line\n" * 3, state="failed"))
    _, out, _ = croncord("run", "show", run)
    assert out.startswith("backup failed on n1 after ")
    assert "15 B in 3 lines" in out


@pytest.mark.usefixtures("job")
def test_runs_are_filtered(croncord, node):
    good = node.do(node.backend.ran("backup"))
    bad = node.do(node.backend.ran("backup", state="failed"))

    def ids(*options):
        return [r["id"] for r in json.loads(croncord("run", "list", "--json", *options)[1])]

    assert set(ids()) == {good, bad}
    assert ids("--state", "failed") == [bad]
    future = f"{node.backend.clock.now().year + 2}-01-01"
    assert ids("--since", future) == ids("--until", "12h") == ids("--tag", "other") == []
    assert set(ids("--since", "yesterday 18:00", "--job", "backup")) == {good, bad}
    assert len(ids("--limit", "1")) == 1
    assert croncord("run", "list", "--node", "n2")[2] == "No runs match.\n"


@pytest.mark.usefixtures("job")
def test_unknown_job_is_an_error_but_a_deleted_job_keeps_its_history(croncord, node):
    run = node.do(node.backend.ran("backup"))
    for command in (["list"], ["search", "text"]):
        status, _, err = croncord("run", *command, "--job", "ba")
        assert status != 0
        assert "Did you mean backup?" in err
    assert croncord("job", "delete", "backup")[0] == 0
    assert run in croncord("run", "list", "--job", "backup")[1]
    assert croncord("run", "list", "--job", "backup", "--until", "7d")[0] == 0


@pytest.mark.usefixtures("job")
def test_a_search_reports_a_missing_log_of_an_earlier_page(croncord, node, monkeypatch):
    monkeypatch.setattr("croncord.features.search.cli._PAGE", 1)
    node.do(node.backend.ran("backup", b"needle 1\n"))
    node.do(node.backend.ran("backup", b"needle 2\n"))
    newest = node.do(node.backend.ran("backup", b"needle 3\n"))
    holders = SearchService.holders
    monkeypatch.setattr(
        SearchService,
        "holders",
        lambda self, state, key, it: [] if key.run_id == newest else holders(self, state, key, it),
    )
    _, out, err = croncord("run", "search", "needle", "--json")
    found = json.loads(out)
    assert ([it["text"] for it in found["items"]], found["runs_not_searched"]) == (
        ["needle 2", "needle 1"],
        1,
    )
    assert "the logs of 1 run could not be searched, because" in err


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize("options", [[], ["--attempt", "1"]])
def test_logs_that_were_not_stored_do_not_look_empty(croncord, node, options):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    detail = f"{LOGS_NOT_STORED}: no space"
    node.do(node.backend.finish(run, detail=detail, messages=Messages(warnings=(LOGS_NOT_STORED,))))
    note = f"note: the logs are incomplete: {detail}\n"
    assert croncord("run", "logs", run, *options) == (0, "", note)


@pytest.mark.parametrize("is_stored", [True, False])
def test_an_earlier_attempt_says_whether_its_logs_were_stored(croncord, node, is_stored):
    node.do(node.backend.job("flaky", retries={"count": 1, "delay_seconds": 0}))
    run = node.do(node.backend.run("flaky")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.finish(run, "failed", **({} if is_stored else {"log": LogInfo()})))
    node.do(node.backend.launch(run))
    node.do(node.backend.finish(run, attempt=2))
    note = "" if is_stored else f"note: the logs are incomplete: {LOGS_NOT_STORED}\n"
    assert croncord("run", "logs", run, "--attempt", "1") == (0, "", note)
    assert croncord("run", "logs", run) == (0, "", "")
    page = node.do(page_text(node.backend, f"{run}?attempt=1"))
    assert ("The logs are missing: could not store" in page) == (not is_stored)


def start_program(*arguments):
    command = [sys.executable, "-m", "croncord", *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


@pytest.mark.usefixtures("job")
def test_ctrl_c_while_following_ends_quietly(node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.write(run, b"begun\n"))
    with start_program("run", "logs", "-f", run) as program:
        assert program.stdout.readline() == b"begun\n"
        program.send_signal(signal.SIGINT)
        assert program.communicate(timeout=HANG_SECONDS) == (b"", b"")
    assert program.returncode == 130


@pytest.mark.usefixtures("job")
def test_a_reader_that_has_seen_enough_ends_the_command_quietly(node):
    run = node.do(node.backend.ran("backup", *[EVERY_BYTE] * 40))
    with start_program("run", "logs", run) as program:
        program.stdout.read(10)
        program.stdout.close()
        assert program.stderr.read() == b""
    assert program.returncode == 141


def test_a_table_whose_reader_is_gone_ends_quietly_too(node):
    node.do(node.backend.job("a"))
    with start_program("job", "list") as program:
        program.stdout.close()
        assert program.stderr.read() == b""
    assert program.returncode == 141


def test_following_goes_through_all_attempts(node, capfdbinary):
    node.do(node.backend.job("flaky", retries={"count": 1, "delay_seconds": 0}))

    async def fail_once():
        run = await next_run(node.backend)
        await node.backend.launch(run)
        await node.backend.write(run, b"first\n")
        await node.backend.finish(run, "failed")
        await node.backend.launch(run)
        await node.backend.write(run, b"second\n", attempt=2)
        await node.backend.finish(run, attempt=2)
        return run

    failing = node.start(fail_once())
    status = main(["job", "run", "flaky", "--follow"])
    run = failing.result()
    out, err = capfdbinary.readouterr()
    assert (status, out) == (0, b"first\nsecond\n")
    assert b"attempt 2:\n" in err
    assert main(["run", "logs", run]) == 0
    assert capfdbinary.readouterr().out == b"second\n"
    assert main(["run", "logs", "--attempt", "1", run]) == 0
    assert capfdbinary.readouterr().out == b"first\n"


def test_a_read_without_a_leader_says_whose_copy_it_is(croncord, node, monkeypatch):
    node.do(node.backend.job("a"))

    async def nobody_leads(*, timeout_seconds=0):
        raise NoLeader("no majority")

    monkeypatch.setattr(node.backend.replica, "barrier", nobody_leads)
    status, out, err = croncord("job", "list")
    assert status == 0
    assert out.splitlines()[1].startswith("a ")
    assert (
        err
        == "note: this data may be out of date, because a quorum of nodes did not confirm it in time; showing the copy stored on n1 (0.0 s old)\n"
    )


@pytest.mark.usefixtures("job")
def test_output_that_was_cut_short_is_reported_as_such(croncord, node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.write(run, b"and then\n"))
    losing = node.start(node.backend.lose(run))
    status, out, err = croncord("run", "logs", "-f", run)
    losing.result()
    assert (status, out, err) == (0, "and then\n", "note: the end of the logs is missing\n")


def test_a_workflow_is_shown_and_resumes_from_the_failed_step(croncord, node):
    for name, after in (("load", []), ("sums", [{"job": "load"}])):
        node.do(node.backend.job(name, after=after))
    failed = node.do(node.backend.run("load")).id
    node.do(node.backend.launch(failed))
    node.do(node.backend.finish(failed, "failed", excerpt="at it\nno \x1b[31mdisk\n"))
    _, shown, _ = croncord("run", "workflow", failed)
    assert "exit 1: no disk" in shown
    lines = [line.split() for line in shown.splitlines()]
    assert [line[:2] for line in lines[1:3]] == [["load", "failed"], ["sums", "skipped"]]
    assert shown.endswith("Workflow failed: 0 of 2 steps succeeded.\n")
    assert "cannot start: load did not succeed" in shown
    status, out, _ = croncord("run", "continue", failed, "--env", "DAY=7")
    assert (status, out.split()[:2]) == (0, ["Rerunning", "load"])
    (run,) = node.state.open_runs.values()
    assert (run.flow, run.environment) == (failed, {"DAY": "7"})
    assert json.loads(croncord("run", "workflow", run.id, "--json")[1])["state"] == "running"


def test_a_run_is_started_with_a_file(croncord, node, tmp_path):
    report = tmp_path / "report.csv"
    report.write_bytes(b"a,b\n")
    asked = [{"name": "REPORT", "kind": "file"}, {"name": "NOTE"}]
    node.do(node.backend.job("load", parameters=asked))
    given = ("--param", f"REPORT=@{report}", "--param", "NOTE=@home")
    status, out, err = croncord("job", "run", "load", *given)
    assert status == 0, out + err
    (run,) = node.state.open_runs.values()
    assert (run.given.names, run.environment) == ({"REPORT": "report.csv"}, {"NOTE": "@home"})
    croncord("run", "artifacts", run.id, "--attempt", "0", "--to", str(tmp_path / "to"))
    assert (tmp_path / "to/REPORT/report.csv").read_bytes() == b"a,b\n"
    status, _, err = croncord("job", "run", "load", "--param", f"REPORT=@{tmp_path}/none")
    assert status != 0
    assert "none: " in err


def test_another_user_approves_a_run(croncord, node):
    node.do(node.backend.job("load", approver="operator"))
    _, out, _ = croncord("job", "run", "load")
    assert "is waiting for approval by another user" in out
    (own,) = node.state.open_runs
    status, _, err = croncord("run", "approve", own)
    assert status != 0
    assert "you cannot approve a run that you started" in err
    node.do(node.backend.run("load", environment={"AMOUNT": "99999", "NOTE": f"a\n{' ' * 600}b"}))
    (run,) = set(node.state.open_runs) - {own}
    inputs = f'inputs:\n  AMOUNT="99999"\n  NOTE="a\\n{" " * 600}b"\n'
    assert inputs in croncord("run", "show", run)[1]
    request = "user:ada requested a run of load (version 1).\n"
    request += f"Its business date is {node.state.open_runs[run].business_date}.\n"
    approved = f"Run {run} of load was approved.\n"
    assert croncord("run", "approve", run) == (0, request + inputs + approved, "")
    assert croncord("run", "reject", own, "--note", "no")[1] == f"Run {own} of load was rejected.\n"


@pytest.mark.usefixtures("job")
def test_list_and_show_print_the_error_and_the_execution_context(croncord, node):
    run = node.do(node.backend.run("backup")).id
    node.do(node.backend.launch(run))
    execution = Execution(user="pg", directory="/srv", path="/bin")
    node.do(node.backend.finish(run, "failed", error="no route", execution=execution))
    assert croncord("run", "list")[1].rstrip().endswith("no route")
    shown = " ".join(croncord("run", "show", run)[1].split())
    assert "exit code 1. no route" in shown
    assert "user pg directory /srv interpreter /bin/bash PATH /bin" in shown
