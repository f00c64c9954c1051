"""`croncord discover list`, `adopt` and `release`, and what other commands say about adoptions."""

import io
import json
import re
import shlex
import signal
import subprocess
import sys

import pytest

from croncord.client.http import Answer, Transport
from croncord.daemon.demo.hosts import write_samples
from croncord.domain.runs.lifecycle import Reason
from croncord.features.discovery import cli_moves, cli_output
from croncord.features.discovery.operations import EntryRelease, ReleaseRequest
from croncord.features.discovery.service import DiscoveryService
from croncord.state.adoptions.table import ADOPTIONS
from tests.support.backend.sample_hosts import SampleHosts
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

# No run of these can become due while a test moves them.
SHARED = "0 3 29 2 * root backup\n"
OWN = "0 4 29 2 * root report\n"


@pytest.fixture(autouse=True)
def hosts(node, tmp_path, monkeypatch):
    hosts = SampleHosts(node, tmp_path / "hosts", monkeypatch)
    hosts.write("n1", SHARED + OWN)
    hosts.write("n2", SHARED)
    return hosts


def id_of(croncord, *words):
    _, row = croncord("discover", "list", *words)[1].splitlines()[:2]
    return row.split()[0]


def states(croncord):
    found = json.loads(croncord("discover", "list", "--refresh", "--json")[1])["items"]
    return [it["state"] for it in found]


def test_an_entry_of_several_nodes_is_one_row_that_can_be_expanded(croncord):
    status, out, err = croncord("discover", "list", "backup")
    assert (status, len(out.splitlines())) == (0, 2)
    assert "2 nodes" in out
    assert "--expand" in err
    rows = croncord("discover", "list", "backup", "--expand")[1].splitlines()[1:]
    assert [row.partition(":")[0] for row in rows] == ["n1", "n2"]


@pytest.mark.parametrize(
    ("verb", "done"), [("keep", "Kept"), ("update", "Updated"), ("pause", "Paused")]
)
def test_each_response_ends_the_conflict_of_a_changed_entry(croncord, hosts, verb, done):
    hosts.write("n2", "")
    croncord("discover", "adopt", id_of(croncord, "report"), "--yes")
    hosts.write("n1", "A=1\n" + hosts.read("n1"))
    assert croncord("discover", verb, "--yes")[0] == 2
    assert "A is now set" in croncord("discover", verb, "app-report", "--dry-run")[1]
    assert states(croncord) == ["unmanaged", "conflict"]

    status, out, _ = croncord("discover", verb, "app-report", "--yes")
    assert (status, out.splitlines()[-1]) == (0, f"{done} 1 job.")
    assert states(croncord) == ["unmanaged", "adopted"]


@pytest.mark.parametrize("verb", ["keep", "update", "pause", "release --job"])
def test_a_response_succeeds_although_the_edited_line_has_a_new_id(croncord, hosts, verb):
    croncord("discover", "adopt", id_of(croncord, "report"), "--yes")
    hosts.write("n1", hosts.read("n1").replace("0 4 29", "0 5 29"))
    status, out, _ = croncord("discover", *verb.split(), "app-report", "--yes")
    assert (status, "later request" in out) == (0, False), out


def test_equal_lines_of_one_node_have_a_row_each(croncord, hosts):
    hosts.write("n1", OWN + OWN)
    rows = croncord("discover", "list", "report")[1].splitlines()[1:]
    assert len({row.split()[0] for row in rows}) == 2


def test_the_preview_says_that_messages_wait_and_names_only_the_exception(croncord, hosts):
    hosts.write("n1", SHARED + OWN + "0 5 29 2 * root prune\n@reboot root warm\n")
    out = croncord("discover", "adopt", "--node", "n1", "--dry-run")[1]
    assert "alerts and output wait while the node is cut off\n  for all except app-warm\n" in out
    assert out.count("quorum") == 1


def test_an_update_of_all_jobs_ends_with_the_command_that_makes_them_autonomous(croncord, hosts):
    croncord("discover", "adopt", "--node", "n1", "--yes")
    assert croncord("job", "edit", "--no-autonomous", "app-backup", "app-report")[0] == 0
    hosts.write("n1", "A=1\n" + hosts.read("n1"))
    _, out, _ = croncord("discover", "update", "app-backup", "app-report", "--dry-run")
    assert out.count("--autonomous") == 1
    command = croncord("discover", "update", "--all", "--yes")[2].splitlines()[-1].split(": ")[-1]
    assert command == "croncord job edit --autonomous app-backup app-report"
    assert croncord(*command.split()[1:])[0] == 0
    assert "autonomous" not in croncord("discover", "update", "--all", "--yes")[2]


def test_the_id_of_a_group_moves_the_entry_on_all_nodes(croncord, hosts):
    group = id_of(croncord, "backup")
    status, out, _ = croncord("discover", "adopt", group, "--tag", "a,b", "--yes")
    assert (status, out.splitlines()[-1]) == (0, "Adopted 2 entries.")
    assert out.count("nobody is notified") == 1
    assert states(croncord) == ["adopted", "unmanaged", "adopted"]
    assert (out.count("is autonomous"), out.count("--every-node")) == (1, 1)
    for name in ("app-backup-n1", "app-backup-n2"):
        assert json.loads(croncord("job", "show", name, "--json")[1])["tags"] == ["a", "b"]
    assert croncord("discover", "release", "--node", "n2", "--yes")[0] == 0
    assert "1 adopted, 1 unmanaged" in croncord("discover", "list")[1]
    status, out, _ = croncord("discover", "release", group, "--yes")
    assert (status, out.splitlines()[-1]) == (0, "Released 1 entry.")
    assert (hosts.read("n1"), hosts.read("n2")) == (SHARED + OWN, SHARED)


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_every_node_with_missing_entries_is_named_by_cause(croncord, hosts, options):
    hosts.unreachable = {"n1", "n2"}
    err = croncord("discover", "list", *options)[2]
    assert "the list of n1, n2 is missing: the connection was lost" in err
    assert "No entries were found." not in err


def test_a_request_for_a_whole_node_says_that_its_list_is_incomplete(croncord, hosts):
    hosts.path("n1", "/etc/crontab").mkdir()
    err = croncord("discover", "adopt", "--node", "n1", "--dry-run")[2]
    assert "the list of n1 is incomplete: cannot read /etc/crontab" in err


@pytest.mark.parametrize("command", [["list"], ["adopt", "--node", "n1", "--yes"]])
def test_text_from_a_host_cannot_control_the_terminal(croncord, hosts, command):
    hostile = "\x1b[2J\x9b\u202e"
    hosts.write("n1", f"MAILTO={hostile}\n0 3 29 2 * root echo {hostile}\n")
    hosts.write("n1", f"{hostile} 3 * * * x\n", f"/var/spool/cron/crontabs/a{hostile}")
    _, out, err = croncord("discover", *command)
    assert "echo " in out
    assert (out + err).replace("\n", "").isprintable()


@pytest.mark.parametrize(
    ("options", "typed", "status", "state"),
    [
        ([], None, 1, "unmanaged"),
        ([], "", 1, "unmanaged"),
        ([], "y", 0, "adopted"),
        (["--dry-run", "--yes"], None, 0, "unmanaged"),
        (["--yes", "--no-wait"], None, 0, "adopting"),
    ],
)
def test_an_adoption_needs_a_confirmation(croncord, monkeypatch, options, typed, status, state):
    if typed is not None:
        monkeypatch.setattr(sys, "stdin", io.StringIO(f"{typed}\n"))
        monkeypatch.setattr(cli_output, "can_ask", lambda: True)
    result = croncord("discover", "adopt", "--node", "n2", *options)
    assert (result[0], states(croncord)[-1]) == (status, state)
    assert "app-backup (new)" in result[1]
    assert result[2].count("Adopt 1 entry? [y/N]") == (typed is not None)


@pytest.mark.parametrize(
    ("options", "typed", "adopted"),
    [
        ("--yes", "", {"app-report"}),
        ("--yes --accept network", "", {"app-report", "app-ifup-n1"}),
        ("", "nyy", {"app-report", "app-ifup-n1"}),
        ("", "yyy", {"app-report", "app-ifup", "app-ifup-n1"}),
    ],
)
def test_each_kind_of_difference_is_confirmed_once(
    croncord, node, hosts, monkeypatch, options, typed, adopted
):
    hosts.write("n1", f"{OWN}#Ansible: up\n@reboot root ifup\n@reboot root ifup\n")
    monkeypatch.setattr(sys, "stdin", io.StringIO("\n".join(typed)))
    monkeypatch.setattr(cli_output, "can_ask", lambda: True)
    status, out, err = croncord("discover", "adopt", "--node", "n1", *options.split())
    assert {it.name for it in node.state.jobs.values()} == adopted
    assert (status, err.count("[y/N]")) == (0 if len(adopted) == 3 else 6, len(typed))
    assert out.index("for app-ifup, app-ifup-n1") < out.index("warning:") < out.index("note:")


def test_a_job_that_its_guard_stopped_is_not_listed_as_succeeded(croncord, node, hosts):
    hosts.write("n1", "0 3 29 2 * root pgrep shop && report\n")
    croncord("discover", "adopt", "--node", "n1", "--yes")
    [job] = node.state.jobs.values()
    run = node.do(node.backend.run(job.name))
    node.do(node.backend.launch(run.id))
    node.do(node.backend.finish(run.id, exit_code=199, reason=Reason.NOTHING_TO_DO))
    out = croncord("job", "list")[1]
    assert ("nothing to do" in out, "succeeded" in out) == (True, False)


def test_only_what_was_previewed_is_adopted(croncord, hosts, monkeypatch):
    def edit_and_confirm(_question):
        hosts.write("n1", f"{SHARED}MODE=new\n{OWN}0 5 29 2 * root later\n")
        return True

    monkeypatch.setattr(cli_output, "can_ask", lambda: True)
    monkeypatch.setattr(cli_output, "ask", edit_and_confirm)
    status, out, _ = croncord("discover", "adopt", "--node", "n1")
    assert (status, out.splitlines()[-1]) == (6, "Adopted 1 entry. 1 entry was refused.")
    assert "changed since the preview" in out
    assert states(croncord)[:3] == ["adopted", "unmanaged", "unmanaged"]


def test_json_has_the_result_of_each_entry(croncord):
    ids = (id_of(croncord, "report"), "n1:0000000000")
    status, out, _ = croncord("discover", "adopt", *ids, "--yes", "--json")
    result = json.loads(out)
    assert (status, [it["result"] for it in result["items"]]) == (6, ["started", "refused"])
    assert [it["status"] for it in result["progress"]["items"]] == ["adopted"]


def test_a_failed_move_is_reported(croncord, hosts):
    hosts.before_poll = lambda: hosts.write("n2", "")
    status, out, _ = croncord("discover", "adopt", "--node", "n2", "--yes")
    assert (status, out.splitlines()[-1]) == (1, "Adopted 0 entries.")
    assert "failed: the entry was changed or removed" in out


def test_a_move_that_a_later_request_replaces_is_no_success(croncord, hosts, node):
    service = node.backend.services.get(DiscoveryService)
    release = EntryRelease(body=ReleaseRequest(node="n2"))
    hosts.before_poll = lambda: node.do(service.release(ADMIN, release))
    status, out, _ = croncord("discover", "adopt", "--node", "n2", "--yes")
    assert (status, "a later request has moved the entry" in out) == (1, True)


def test_the_wait_for_an_unreachable_node_ends(croncord, hosts, monkeypatch):
    monkeypatch.setattr(cli_moves, "PATIENCE_SECONDS", 0)
    hosts.before_poll = lambda: hosts.unreachable.add("n2")
    status, out, err = croncord("discover", "adopt", "--node", "n2", "--yes")
    assert (status, "not finished: the connection was lost" in out) == (3, True)
    assert "The adoption of 1 entry continues" in err


def test_the_wait_survives_a_restart_of_the_member(croncord, hosts, node, monkeypatch):
    def stop_once():
        hosts.before_poll = lambda: None
        node.do(node.stop_server_async())

    async def start_after_failure(client, *arguments, **options):
        result = await attempt(client, *arguments, **options)
        if not isinstance(result, Answer):
            restarts.append(node.start_server())
        return result

    attempt, restarts, hosts.before_poll = Transport._attempt, [], stop_once
    monkeypatch.setattr(Transport, "_attempt", start_after_failure)
    assert croncord("discover", "adopt", "--node", "n2", "--yes")[0] == 0
    assert len(restarts) == 1


def test_ctrl_c_says_that_the_move_continues(croncord, hosts):
    hosts.before_poll = lambda: signal.raise_signal(signal.SIGINT)
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        status, _, err = croncord("discover", "adopt", "--node", "n2", "--yes")
    finally:
        signal.signal(signal.SIGINT, previous)
    assert (status, "The adoption continues" in err) == (130, True)


@pytest.mark.parametrize(
    ("words", "status"),
    [
        ("adopt", 2),
        ("adopt n1:abc --node n1", 2),
        ("adopt abc", 5),
        ("adopt --node n9", 5),
        ("release", 2),
        ("release --job ''", 2),
        ("release --job a --node n1", 2),
        ("release --job a", 5),
    ],
)
def test_an_unclear_selection_is_an_error(croncord, node, words, status):
    assert croncord("discover", *shlex.split(words), "--yes")[0] == status
    assert not ADOPTIONS.of(node.state)


@pytest.mark.parametrize("selection", [["app-backup"], ["--with-tag", "t"]])
def test_deleting_an_adopted_job_names_a_command_that_restores_the_entry(
    croncord, hosts, selection
):
    croncord("discover", "adopt", "--node", "n2", "--tag", "t", "--yes")
    err = croncord("job", "delete", *selection, "--yes")[2]
    assert "nothing runs its adopted entry in /etc/cron.d/app on n2" in err
    assert "To kill" not in err
    assert croncord(*shlex.split(re.search("`croncord (.*)`", err)[1]), "--yes")[0] == 0
    assert hosts.read("n2") == SHARED


def test_the_entry_of_a_purged_job_is_released_by_the_printed_id(croncord, hosts):
    croncord("discover", "adopt", "--node", "n2", "--yes")
    err = croncord("job", "delete", "app-backup", "--purge", "--yes")[2]
    assert croncord("discover", "release", re.search(r"n2:\w+", err)[0], "--yes")[0] == 0
    assert hosts.read("n2") == SHARED


def test_a_job_mentions_its_entry_until_the_release(croncord):
    croncord("discover", "adopt", "--node", "n2", "--yes")
    assert "adopted an entry in /etc/cron.d/app on n2" in croncord("job", "show", "app-backup")[1]
    croncord("discover", "release", "--job", "app-backup", "--yes")
    assert "adopted an entry" not in croncord("job", "show", "app-backup")[1]
    assert "nothing runs" not in croncord("job", "delete", "app-backup", "--yes")[2]


def test_a_released_job_is_resumed_only_on_its_own_and_with_yes(croncord, node):
    croncord("discover", "adopt", "--node", "n2", "--tag", "t", "--yes")
    croncord("discover", "release", "--node", "n2", "--yes")

    status, out, _ = croncord("job", "resume", "--with-tag", "t", "--yes")
    assert (status, "unchanged" in out, "twice" in out) == (0, True, True)
    status, _, err = croncord("job", "resume", "app-backup")
    assert (status, "--yes" in err) == (6, True)
    assert node.state.job_named("app-backup").spec.paused
    assert croncord("job", "resume", "app-backup", "--yes")[0] == 0
    assert not node.state.job_named("app-backup").spec.paused


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_removing_a_node_warns_of_its_own_adopted_entries(croncord, name):
    croncord("discover", "adopt", "--node", name, "--yes")
    status, _, err = croncord("node", "remove", "n2")
    assert (status, "nothing runs 1 adopted entry of n2" in err) == (0, name == "n2")


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_a_drained_node_warns_of_its_adopted_entries_and_can_release_them(croncord, hosts, name):
    croncord("discover", "adopt", "--node", name, "--yes")
    status, _, err = croncord("node", "drain", "n2")
    assert (status, "nothing runs 1 adopted entry of n2" in err) == (0, name == "n2")
    assert croncord("discover", "release", "--node", name, "--yes")[0] == 0
    assert hosts.read("n2") == SHARED


def test_an_import_points_to_adoption(croncord, hosts):
    options = ("--system", "--paused", "--node", "n2")
    out = croncord("import", "cron", str(hosts.path("n2")), *options)[1]
    assert "`croncord discover adopt`" in out


def test_the_samples_of_the_demo_can_be_adopted_and_succeed(croncord, hosts, node):
    for name in ("n1", "n2"):
        hosts.path(name).unlink()
    write_samples(hosts.root("n1"), 0, 1)
    _, out, err = croncord("discover", "list")
    assert "PGPASSWORD=***" in out
    assert "OnCalendar=06:00" in out
    assert "unsupported: run-parts" in out
    assert "1 entry of a package is hidden" in err
    assert "sysstat" in croncord("discover", "list", "--system")[1]
    out = croncord("discover", "adopt", "--node", "n1", "--accept", "managed", "--yes")[1]
    assert "Adopted 8 entries." in out
    for job in node.state.jobs.values():
        command = ["/bin/sh", "-c", job.spec.script]
        assert subprocess.check_output(command, cwd=job.spec.working_directory)


def test_the_commands_start_without_the_code_for_hosts():
    code = "import sys, croncord.features.discovery.cli; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    slow = ("croncord.features.discovery.host", "croncord.features.imports.", "croncord.state.")
    assert [it for it in loaded if it.startswith(slow)] == []


@pytest.mark.parametrize("command", [["list"], ["adopt", "--node", "n2", "--dry-run"]])
def test_a_narrow_terminal_still_shows_the_command(croncord, hosts, monkeypatch, command):
    program = "/opt/" + "long/" * 12 + "backup"
    hosts.write("n2", f"0 3 29 2 * root {program}\n")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    _, out, err = croncord("discover", *command)
    assert (program in out, "Hidden: " in err) == (True, True)
