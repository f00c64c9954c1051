"""Secrets from real programs."""

import asyncio

import pytest

from croncord.errors import StoreError
from croncord.node.secret_stores import stores
from tests.support.script_probes import Gate
from tests.support.system.processes import has_ended
from tests.support.waiting import eventually


@pytest.fixture
def program(configured, tmp_path):
    def make(script):
        path = tmp_path / "program"
        path.write_text(f"#!/bin/bash\ncd {tmp_path}\n{script}\n")
        path.chmod(0o755)
        reader = configured(secret_command=[f"get={path}"])
        return lambda argument="key": asyncio.create_task(reader.read(f"command:get:{argument}"))

    return make


@pytest.mark.parametrize(
    ("printed", "value"),
    [("word", "word"), (r"word\n", "word"), (r"word\r\n", "word"), (r" ä\nbc \n\n", " ä\nbc \n")],
)
async def test_one_line_ending_is_removed(program, printed, value):
    assert await program(f"printf '{printed}'")() == value


async def test_argument_is_passed_without_a_shell(program):
    assert await program('echo "$# $1"')("a:b $HOME; *") == "1 a:b $HOME; *"


async def test_environment_lacks_the_credentials_of_the_daemon(program, monkeypatch):
    for name in ("CRONCORD_TOKEN", "CRONCORD_JOIN_TOKEN", "NOTIFY_SOCKET", "AWS_PROFILE"):
        monkeypatch.setenv(name, "inherited")
    assert await program("env | grep =inherited$")() == "AWS_PROFILE=inherited"


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        ("echo hunter2; echo hunter2 >&2; exit 3", "get exited with code 3"),
        ("echo hunter2; kill -9 $$", "killed by signal 9"),
        ("yes hunter2", "printed more than 64 KiB"),
        (r"printf 'hunter2\0'", "NUL character"),
        (r"printf 'hunter2\377'", "not valid UTF-8"),
        ("echo ' abc '", "shorter than 4 characters"),
        ("cat", "is empty"),
    ],
)
async def test_failure_names_the_cause_but_not_the_output(program, capfd, script, cause):
    with pytest.raises(StoreError, match=cause) as raised:
        await program(script)()
    assert "hunter2" not in f"{raised.value} {raised.value.hint} {capfd.readouterr()}"


async def test_missing_program_is_named(configured, tmp_path):
    with pytest.raises(StoreError, match=f"cannot be started: {tmp_path}/absent"):
        await configured(secret_command=[f"get={tmp_path}/absent"]).read("command:get:key")


@pytest.mark.parametrize("script", ["sleep 600", "echo partial; sleep 600 &", "exec sleep 600 >&-"])
async def test_timeout(program, monkeypatch, script):
    monkeypatch.setattr(stores, "TIMEOUT_SECONDS", 0.1)
    with pytest.raises(StoreError, match="did not finish within"):
        await program(script)()


async def test_cancellation_kills_the_process_group(program, tmp_path):
    read = program("sleep 600 & echo $$ $! >new; mv new pids; wait")()
    await eventually((tmp_path / "pids").exists)
    read.cancel()
    await asyncio.wait([read])
    await eventually(
        lambda: all(has_ended(int(it)) for it in (tmp_path / "pids").read_text().split())
    )


async def test_concurrent_reads_share_a_call_that_outlives_its_first_caller(program, tmp_path):
    gate = Gate(tmp_path / "gate")
    read = program(f"echo >>calls; {gate.wait}; echo call $(wc -l <calls)")
    first, *others = (read() for _ in range(200))
    await eventually((tmp_path / "calls").exists)
    first.cancel()
    gate.open()
    assert set(await asyncio.gather(*others)) == {"call 1"}
    assert await read() == "call 2"


async def test_reads_after_a_rotation_share_a_new_call(program, tmp_path):
    gate, value = Gate(tmp_path / "gate"), tmp_path / "value"
    read = program(f"cat value; echo >>calls; {gate.wait}")
    value.write_text("old value")
    early = read()
    await eventually((tmp_path / "calls").exists)
    value.write_text("new value")
    late = []
    for _ in range(3):
        late.append(read())
        await asyncio.sleep(0)
    gate.open()
    assert await asyncio.gather(early, *late) == ["old value", *["new value"] * 3]
    assert (tmp_path / "calls").read_text() == "\n\n"
