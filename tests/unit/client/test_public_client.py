"""The public client as a library: threads, interrupts, imports and secrets."""

import os
import pickle
import signal
import socket
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import date

import pytest
from msgspec.structs import replace

from croncord import errors
from croncord.client import AsyncClient, Client
from croncord.operations import Input
from croncord.operations.jobs import GET_JOB, JobQuery
from croncord.operations.runs import STREAM_EVENTS
from tests.support.backend.services import OPERATOR
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.heavy

PYTHON = (sys.executable, "-W", "error", "-c")


def modules_after(code):
    output = subprocess.check_output(
        [*PYTHON, f"{code}\nimport sys; print(*sys.modules)"], text=True
    )
    return output.split()


def test_both_clients_have_the_same_methods(node):
    def public(value):
        return [name for name in dir(value) if not name.startswith("_")]

    assert public(Client()) == public(AsyncClient()) == ["call", "cluster", "jobs", "runs"]
    for name in ("cluster", "jobs", "runs"):
        assert public(getattr(Client(), name)) == public(getattr(AsyncClient(), name))


async def test_one_client_works_in_threads_and_inside_an_event_loop(node):
    client, names = Client(), list("abcdefgh")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(client.jobs.put, ({"name": it, "script": "true"} for it in names)))
    assert [it.name for it in client.jobs.list()] == names


def test_put_changes_the_pause_only_if_the_caller_changed_it(node):
    jobs, others = Client().jobs, node.backend.services.jobs
    job = jobs.put({"name": "a", "script": "true"})
    node.do(others.pause(OPERATOR, "a"))
    job = jobs.put(replace(job, owner="x"))
    assert (job.owner, job.paused) == ("x", True)
    node.do(others.resume(OPERATOR, "a"))
    assert not jobs.put(replace(job, owner="y")).paused
    node.do(others.pause(OPERATOR, "a"))
    assert not jobs.put(replace(jobs.get("a"), paused=False)).paused


def test_put_warns_if_it_keeps_a_script_that_a_container_job_can_do_without(node, caplog):
    jobs, definition = Client().jobs, {"name": "a", "container": {"image": "tools"}}
    job = jobs.put(replace(jobs.put(definition | {"script": "true"}), owner="x"))
    assert not caplog.messages
    assert jobs.put(replace(job, script="")).script == "true"
    (warning,) = caplog.messages
    assert warning.startswith("job a: the saved script is kept")
    assert jobs.put(replace(jobs.put(definition), owner="y")).script == ""
    assert caplog.messages == [warning]


@pytest.mark.parametrize("day", [date(2026, 1, 31), "2026-01-31"])
def test_a_run_can_have_a_business_date(node, day):
    jobs = Client().jobs
    jobs.put({"name": "a", "script": "true"})
    assert jobs.run("a", business_date=day).business_date == "2026-01-31"


def test_every_error_can_be_pickled():
    wrong = [errors.FieldError("name", "is required")]
    for kind in vars(errors).values():
        if isinstance(kind, type) and issubclass(kind, errors.CronCordError):
            error = kind(wrong if kind is errors.Invalid else "it failed", hint="Try again.")
            copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - data of this test
            assert (type(copy), str(copy), vars(copy)) == (kind, str(error), vars(error))


def test_the_largest_script_is_sent_without_a_warning(node):
    assert Client().jobs.put({"name": "a", "script": "#\n" * 2**19}).script_bytes == 2**20


def test_ctrl_c_cancels_the_request_and_the_client_keeps_working(node):
    code = """
import signal, threading
from croncord.client import Client
signal.signal(signal.SIGINT, signal.default_int_handler)
client = Client()
try:
    client.runs.wait("a")
except KeyboardInterrupt:
    print(threading.active_count(), client.jobs.list())
"""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(HANG_SECONDS)
        urls = {"CRONCORD_URL": f"http://127.0.0.1:{silent.getsockname()[1]},{node.url}"}
        process = subprocess.Popen(
            [*PYTHON, code], env=os.environ | urls, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        connection, _ = silent.accept()
    with process, connection:
        connection.recv(1)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=HANG_SECONDS)[0] == b"1 []\n"


@pytest.mark.full
def test_the_client_and_the_operations_load_nothing_of_the_daemon(node):
    loaded = modules_after("""
from croncord.client import Client
from croncord.features import feature_modules
feature_modules("operations")
client = Client()
client.jobs.put(client.jobs.put({"name": "a", "script": "true"}))
client.runs.get(client.jobs.run("a").id)
client.cluster.status()
""")
    packages = {it.removeprefix("croncord.").partition(".")[0] for it in loaded}
    daemon = {"state", "raft", "node", "logs", "scheduler", "service", "web", "cli", "daemon"}
    assert not packages & {*daemon, "lmdb", "pysyncobj"}


def test_the_cli_starts_without_loading_the_public_client():
    assert not {"croncord.client.clients", "aiohttp"} & {*modules_after("import croncord.cli.main")}


def test_the_token_is_in_no_repr_and_no_error(node):
    wrong = "hunter2"
    client = Client(token=wrong)
    with pytest.raises(errors.Unauthenticated) as caught:
        client.jobs.list()
    assert repr(client) == f"Client(['{node.url}'])"
    shown = traceback.format_exception(caught.value), vars(caught.value), vars(client._client)
    assert wrong not in repr(shown)


@pytest.mark.parametrize("arguments", [{"token": ""}, {"url": ""}, {"url": []}])
def test_an_empty_argument_does_not_select_the_default(node, arguments):
    with pytest.raises(errors.ConfigError, match="is empty"):
        Client(**arguments)


def test_wrong_arguments_are_named(node):
    client = Client()
    with pytest.raises(errors.Invalid, match="job: must not be empty"):
        client.jobs.delete("")
    with pytest.raises(errors.Invalid, match="name: is required"):
        client.jobs.put({"script": "true"})
    with pytest.raises(TypeError, match="takes a JobQuery"):
        client.call(GET_JOB, Input())
    with pytest.raises(TypeError, match="no separate body"):
        client.call(GET_JOB, JobQuery(job="a"), body=b"")
    with pytest.raises(TypeError, match="endless stream"):
        client.call(STREAM_EVENTS, Input())
