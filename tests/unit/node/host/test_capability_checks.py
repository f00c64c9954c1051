"""Health checks of the container runtime, volumes and secret stores."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

from croncord.config.settings import Settings
from croncord.node.host import capability_checks
from croncord.node.host.capability_checks import checks_for, watch_capabilities
from croncord.node.secret_stores.stores import ExternalStores
from tests.support.system.container_runtimes import PROGRAM, private_runtime


@pytest.fixture(autouse=True)
def no_timeout_under_load(monkeypatch):
    monkeypatch.setattr(capability_checks, "TIMEOUT_SECONDS", 120)


def checks(directory, environment=None, **settings):
    node = Settings(name="n1", data_dir=directory, **settings)
    return checks_for(node, environment or {"PATH": str(directory)}, ExternalStores(node))


def program(path, script):
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def test_a_plain_node_has_no_checks(tmp_path):
    assert checks(tmp_path) == {}


async def test_a_runtime_that_is_missing_fails_or_hangs_is_reported(tmp_path, monkeypatch):
    check = checks(tmp_path, container_runtime="podman")["containers"]
    assert await check() == "podman is not installed, or not in the daemon's PATH"
    program(tmp_path / "podman", "echo warning >&2; echo no storage >&2; exit 125")
    assert await check() == "`podman ps` failed: no storage"
    program(tmp_path / "podman", "kill -STOP $$")
    monkeypatch.setattr(capability_checks, "TIMEOUT_SECONDS", 0.05)
    assert await check() == "podman did not respond within 0.05 s"


@pytest.mark.full
@pytest.mark.heavy
async def test_a_real_runtime_passes(tmp_path):
    with private_runtime() as runtime:
        found = checks(tmp_path, runtime.environment, container_runtime=PROGRAM)
        assert await found["containers"]() == ""


async def test_a_missing_volume_is_reported_until_it_exists(tmp_path):
    volumes = (f"{tmp_path}/in:ro",)
    check = checks(tmp_path, container_runtime="podman", container_volume=volumes)["volumes"]
    assert (await check()).startswith(f"container_volume: {tmp_path}/in: ")
    (tmp_path / "in").mkdir()
    assert await check() == ""


async def test_a_hung_mount_takes_one_thread(tmp_path, monkeypatch):
    mounted, before = threading.Event(), set(threading.enumerate())
    monkeypatch.setattr(capability_checks, "_missing", lambda _: mounted.wait() and "")
    check = checks(tmp_path, container_runtime="podman", container_volume=("/mnt/in",))["volumes"]
    with monkeypatch.context() as patch:
        patch.setattr(capability_checks, "TIMEOUT_SECONDS", 0.01)
        assert all(["did not respond" in await check() for _ in range(3)])
    assert len(set(threading.enumerate()) - before) == 1
    mounted.set()
    assert await check() == ""


async def test_a_secret_command_must_be_executable_and_is_not_run(tmp_path):
    path = tmp_path / "pass"
    check = checks(tmp_path, secret_command=(f"pass={path}",))["secret-command:pass"]
    assert (await check()).startswith(f"secret_command pass: {path}: ")
    path.touch()
    assert await check() == f"secret_command pass: {path} is not an executable file"
    program(path, "exit 1")
    assert await check() == ""


def test_problems_with_leases_are_reported_apart_from_the_vault_capability(tmp_path):
    assert [*checks(tmp_path, vault_address="http://127.0.0.1:1")] == ["vault", "vault-leases"]


async def test_a_fault_is_rechecked_sooner_and_cleared_while_another_check_hangs():
    probe, results, sleeps = SimpleNamespace(faults={}), asyncio.Queue(), asyncio.Queue()
    both = {"containers": asyncio.Event().wait, "vault": results.get}
    task = asyncio.create_task(watch_capabilities(both, probe, SimpleNamespace(sleep=sleeps.put)))
    results.put_nowait("Vault is sealed")
    assert (await sleeps.get(), probe.faults) == (15, {"vault": "Vault is sealed"})
    results.put_nowait("")
    assert (await sleeps.get(), probe.faults) == (60, {})
    task.cancel()
    await asyncio.wait([task])
