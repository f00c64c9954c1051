"""Credentials of a host and of its crontabs, with real PAM and a node that runs as root."""

import contextlib
import json

import psutil
import pytest

from tests.support.nodes.fleet import Fleet, run_cli, wait_for
from tests.support.nodes.node_files import files_with
from tests.support.releases import release_at
from tests.support.servers.notification_sinks import http_sink
from tests.support.system.private_host import private_host
from tests.support.system.system_cron import can_run

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(not can_run(), reason="needs root and the package cron"),
]

API = "/api/v1"
HOST_TOKEN = "only-on-the-host-7"
ENVIRONMENT = f"""APT_KEY_DONT_WARN_ON_DANGEROUS_USAGE=1
TOKENIZERS_PARALLELISM=false
VAULT_AUTH_METHOD=cert
PGPASSWORD=backup
API_TOKEN={HOST_TOKEN}
"""
ORDINARY = "copied 1051 files at 2026-11-01: false, certbot, backups in /var/backup"
CRONTAB = """DATABASE_URL=postgres://app:Zq7%40hunter2Wx@db/app
0 3 1 1 * root sh -x /srv/dump --password=Pw9hunter2Lm
"""
DUMP = r"""echo 'connecting with Zq7@hunter2Wx' "$1" '`````'
python3 -c 'import os, subprocess; subprocess.run(["false", os.environ["DATABASE_URL"]], check=True)'
"""
CHANNELS = ("slack", "discord", "webhook", "alertmanager")


@contextlib.contextmanager
def host_and_node(directory, release=None):
    fleet = Fleet(directory, 1)
    with contextlib.closing(fleet), private_host() as host:
        host.write("/etc/environment", ENVIRONMENT)
        host.write("/etc/cron.d/dump", CRONTAB)
        host.write("/srv/dump", DUMP)
        host.run("cron")
        node = fleet["n1"]
        node.release = release
        # Python prefers the package in its working directory, which nsenter would change.
        node.inside = [*host.prefix, "env", "PYTHONSAFEPATH=1"]
        node.start()
        fleet.start_cluster()
        yield node


def run(node, job):
    return node.fleet.wait_run(node.post(f"{API}/jobs/{job}/run")["id"])


def adopt(node):
    """Return the line's item in the preview."""
    listed = node.get(f"{API}/discovered?refresh=true")["items"]
    ids = [it["id"] for it in listed if it["kind"] == "crontab"]
    (item,) = node.post(f"{API}/discovered:adopt", {"ids": ids, "dry_run": True})["items"]
    accepted = [it["kind"] for it in item["differences"]]
    started = node.post(f"{API}/discovered:adopt", {"ids": ids, "accept": accepted})
    path = f"{API}/discovered/requests/{started['request']}"
    wait_for(lambda: node.get(path)["is_finished"], what="the handover")
    return item


def add_channels(node, sink):
    def answer(path, *_):
        bodies = {"slack": b"ok", "discord": b'{"id": "1"}'}
        return sink.status, {}, next((it for kind, it in bodies.items() if kind in path), b"")

    sink.answer = answer
    for kind in CHANNELS:
        channel = {"kind": kind, "url": f"{sink.url}/{kind}", "make_default": True}
        node.change("PUT", f"{API}/notifications/channels/{kind}", channel)


def errors_sent(sink):
    """Return all that each channel has received, once each has the job's error."""
    sent = dict.fromkeys(CHANNELS, "")
    for _, path, _, body in [*sink.requests]:
        sent[next(it for it in CHANNELS if it in path)] += body.decode()
    return all("CalledProcessError" in it for it in sent.values()) and sent


def outputs_sent(sink):
    return sum(
        b"output of" in body and "alertmanager" not in path for _, path, _, body in sink.requests
    )


def problem_lists(node):
    shown = [json.dumps(node.get(f"{API}/{it}")) for it in ("problems", "failures")]
    shown += [node.call("GET", it).body.decode() for it in ("/", f"{API}/cluster", "/readyz")]
    connection = ("--url", node.url, "--token", node.fleet.token_file.read_text().strip())
    for command in ("problem list", "failure list", "doctor"):
        done = run_cli(*connection, *command.split())
        shown.append(done.stdout + done.stderr)
    return shown


def test_host_variables_change_neither_ordinary_text_nor_results(tmp_path):
    script = f"""echo '{ORDINARY}'; echo "$PGPASSWORD $API_TOKEN"
echo ::output count=12; echo ::output db=backup; echo ::item part-1; echo ::item backup"""
    each = {
        "name": "each",
        "script": '[ "$CRONCORD_OUTPUT_count $CRONCORD_OUTPUT_db" = "12 backup" ]',
        "after": [{"job": "list"}],
        "for_each": {"from": "list"},
    }
    with host_and_node(tmp_path) as node:
        node.post(f"{API}/jobs", {"name": "list", "script": script, "run_like": "cron"})
        node.post(f"{API}/jobs", each)
        ended = run(node, "list")
        assert (ended["state"], ended["detail"]) == ("succeeded", "")
        assert ended["excerpt"].splitlines()[:2] == [ORDINARY, "*** ***"]

        def succeeded_items():
            runs = node.get(f"{API}/runs?job=each&state=succeeded")["items"]
            return {it.get("item") for it in runs} >= {"part-1", "backup"}

        wait_for(succeeded_items, what="both items to succeed")
        assert not files_with(HOST_TOKEN, node.data_dir)


def test_a_password_of_the_host_does_not_end_a_script_that_prints_quickly(tmp_path):
    # Many reads end with what may begin the password, which the mask adds to the next read.
    script = f"seq 300000 | sed 's/$/ back/' | tr '\\n' , >{tmp_path}/dump; cat {tmp_path}/dump; echo done"
    with host_and_node(tmp_path) as node:
        node.post(f"{API}/jobs", {"name": "dump", "script": script, "run_like": "cron"})
        ended = run(node, "dump")
        assert (ended["state"], ended["log"]["bytes"]) == (
            "succeeded",
            (tmp_path / "dump").stat().st_size + 5,
        )


def test_passwords_of_a_crontab_reach_no_channel_or_problem_list(tmp_path):
    with http_sink() as sink, host_and_node(tmp_path) as node:
        add_channels(node, sink)
        item = adopt(node)
        node.change("PATCH", f"{API}/jobs/{item['job']}", {"notify": {"on": ["failure", "output"]}})
        assert "connecting with ***" in run(node, item["job"])["excerpt"]
        wait_for(lambda: outputs_sent(sink) == 3, what="the output, in all but Alertmanager")
        sent = wait_for(lambda: errors_sent(sink), what="an alert in each channel")
        assert [kind for kind, it in sent.items() if "hunter2" in it] == []
        assert "--password=***" in sent["slack"]
        assert "````" not in sent["discord"]
        shown = problem_lists(node)
        assert "postgres://app:***@db/app" in shown[0]
        assert [it for it in shown if "hunter2" in it] == []


@pytest.mark.parametrize("variable", ["API_TOKEN", "DB_PASSWORD"])
def test_a_credential_that_a_run_passes_on_reaches_no_channel_or_problem_list(tmp_path, variable):
    first = {
        "name": "list",
        "script": f"echo ::item ${variable}; echo ::output value=${variable}",
        "environment": {"DB_PASSWORD": "Li7hunter2St"},
        "run_like": "cron",
    }
    each = {
        "name": "each",
        "script": "echo cannot load $CRONCORD_ITEM with $CRONCORD_OUTPUT_value >&2; exit 1",
        "after": [{"job": "list"}],
        "for_each": {"from": "list"},
    }

    def alerted_channels():
        paths = [path for _, path, _, body in [*sink.requests] if b"each" in body]
        return {kind for kind in CHANNELS if any(kind in it for it in paths)}

    with http_sink() as sink, host_and_node(tmp_path) as node:
        add_channels(node, sink)
        node.post(f"{API}/jobs", first)
        node.post(f"{API}/jobs", each)
        assert run(node, "list")["state"] == "succeeded"
        wait_for(lambda: alerted_channels() == set(CHANNELS), what="an alert in each channel")
        shown = [*problem_lists(node), *(body.decode() for *_, body in sink.requests)]
        assert [it for it in shown if "hunter2" in it or HOST_TOKEN in it] == []


def test_failure_and_queued_alerts_of_release_0_6_are_masked_after_the_upgrade(tmp_path):
    release = release_at(6)
    with http_sink() as sink, host_and_node(tmp_path, release) as node:
        add_channels(node, sink)
        sink.status = 503
        job = adopt(node)["job"]
        run(node, job)
        wait_for(lambda: errors_sent(sink), what="an attempt for each channel")
        assert "hunter2" in problem_lists(node)[0]
        (daemon,) = psutil.Process(node.process.pid).children()  # nsenter passes no signal on
        daemon.terminate()
        node.process.wait()
        sink.requests.clear()
        sink.status, node.release = 200, None
        node.start()
        node.fleet.wait_ready()
        sent = wait_for(lambda: errors_sent(sink), what="the queued alerts")
        assert [kind for kind, it in sent.items() if "hunter2" in it] == []
        assert [it for it in problem_lists(node) if "hunter2" in it] == []
        node.get(f"{API}/discovered?refresh=true")
        assert node.get(f"{API}/problems?kind=adoption")["items"] == []
