"""The ports `Runner` and `LocalRunner`: real shims against `Machine` and `Host`."""

import asyncio
import signal
from datetime import timedelta

import pytest

from croncord.errors import Conflict, NotFound
from croncord.protocol.ports import LogKey
from tests.simulation.contracts.contract import contract
from tests.simulation.contracts.hosts import HOSTS
from tests.support.waiting import eventually

pytestmark = pytest.mark.simulation


async def ended_locally(host):
    """Return a local attempt that has ended under a running daemon, which has then stopped."""
    key = await host.launch(is_local=True)
    await host.let_end(key)
    await eventually(lambda: not host.runner.local_scripts(), "the daemon to notice")
    await host.stop()
    return key


@contract(*HOSTS)
async def test_attempt_starts_once_and_keeps_its_result_until_it_is_forgotten(host):
    key = await host.launch(exit_code=3)
    await host.runner.launch(host.requests[key])
    assert host.runner.is_alive(key)
    assert list(host.runner.scripts_of("job")) == [key]
    await host.let_end(key)
    end = await host.runner.wait(key)
    assert (end.outcome, end.exit_code, end.signal, end.signalled_at) == ("exited", 3, None, None)
    assert (list(end.messages.outputs), host.start_count(key)) == (["n"], 1)
    assert not host.runner.scripts_of("job")
    await host.runner.kill(key, grace_seconds=0)
    await host.restart()
    assert (host.adopted, await host.runner.wait(key)) == ([key], end)
    await host.runner.forget(key)
    with pytest.raises(NotFound):
        await host.runner.wait(key)
    with pytest.raises(NotFound):
        await host.runner.kill(key, grace_seconds=0)


@contract(*HOSTS)
async def test_script_outlives_the_daemon_and_is_dated_by_its_own_end(host):
    key = await host.launch()
    await host.restart()
    assert (host.adopted, host.runner.is_alive(key)) == ([key], True)
    await host.stop()
    await host.let_end(key)
    started_again = host.now() + timedelta(milliseconds=2)  # a shim rounds its times
    await host.flush()
    await host.start()
    end = await host.runner.wait(key)
    assert (end.outcome, end.finished_at <= started_again) == ("exited", True)


@contract(*HOSTS)
async def test_forget_refuses_a_running_attempt_and_removes_the_others(host):
    ended = await host.launch()
    await host.let_end(ended)
    await host.runner.wait(ended)
    running = await host.launch()
    with pytest.raises(Conflict):
        await host.runner.forget(running, ended, LogKey("unknown", 1))
    await host.restart()
    assert host.adopted == [running]


# Kills


@contract(*HOSTS)
async def test_kill_and_shutdown_send_sigterm(host):
    for stop, outcome in ((host.runner.kill, "killed"), (host.runner.terminate, "node_stopped")):
        key = await host.launch()
        await stop(key, grace_seconds=600)
        end = await host.runner.wait(key)
        assert (end.outcome, end.exit_code, end.signal) == (outcome, None, signal.SIGTERM)
        assert end.started_at <= end.signalled_at <= end.finished_at


@contract(*HOSTS)
async def test_second_kill_shortens_the_grace(host):
    key = await host.launch(ignores_term=True)
    await host.runner.kill(key, grace_seconds=600)
    assert host.is_running(key)
    await host.runner.kill(key, grace_seconds=0)
    end = await host.runner.wait(key)
    assert (end.outcome, end.signal) == ("killed", signal.SIGKILL)
    assert (end.finished_at - end.signalled_at).total_seconds() < 600


@contract(*HOSTS)
async def test_timeout_needs_no_daemon(host):
    key = await host.launch(timeout_seconds=1)
    await host.stop()
    await eventually(lambda: not host.is_running(key), "the timeout")
    await host.start()
    assert (await host.runner.wait(key)).outcome == "timed_out"


@contract(*HOSTS)
async def test_attempt_that_waits_for_its_time_is_adopted_and_a_kill_prevents_its_start(host):
    key = await host.launch(early_seconds=600)
    await host.restart()
    assert host.adopted == [key]
    await host.runner.kill(key, grace_seconds=600)
    end = await host.runner.wait(key)
    assert (end.outcome, end.started_at, host.start_count(key)) == ("killed", None, 0)


# Power cuts


@contract(*HOSTS)
async def test_lost_run_is_dated_by_the_first_start_after_the_reboot(host):
    key = await host.launch()
    await host.flush()
    await host.stop()
    await host.power_cut()
    await host.flush()  # time passes
    rebooted = host.now()
    await host.start()
    end = await host.runner.wait(key)
    assert (host.adopted, end.outcome, end.is_host_shutdown) == ([key], "lost", True)
    assert end.started_at <= rebooted <= end.finished_at
    await host.flush()
    await host.reboot()
    assert (await host.runner.wait(key)).finished_at == end.finished_at


@contract(*HOSTS)
async def test_power_cut_keeps_an_old_result_and_no_trace_of_a_new_run(host):
    old = await host.launch()
    await host.let_end(old)
    await host.flush()
    await host.launch()
    await host.launch(is_local=True)
    await host.reboot()
    assert (host.adopted, list(host.runner.local_attempts())) == ([old], [])
    assert (await host.runner.wait(old)).outcome == "exited"


@contract(*HOSTS)
async def test_power_cut_loses_a_new_result(host):
    key = await host.launch()
    await host.flush()
    await host.let_end(key)
    await host.reboot()
    end = await host.runner.wait(key)
    assert (end.outcome, end.exit_code, end.messages.outputs) == ("lost", None, {})


@contract(*HOSTS)
async def test_power_cut_brings_back_what_was_just_forgotten(host):
    key = await host.launch()
    await host.flush()
    await host.let_end(key)
    await host.runner.wait(key)
    await host.runner.forget(key)
    await host.reboot()
    assert (host.adopted, (await host.runner.wait(key)).outcome) == ([key], "lost")


# Local attempts


@contract(*HOSTS)
async def test_local_attempt_is_listed_apart_from_the_clusters(host):
    local, ordinary = await host.launch(is_local=True), await host.launch()
    await host.restart()
    runner = host.runner
    assert (host.adopted, set(runner.scripts_of("job"))) == ([ordinary], {local, ordinary})
    assert list(runner.local_attempts()) == list(runner.local_scripts()) == [local]
    await runner.kill(local, grace_seconds=0)
    assert (await runner.wait(local)).outcome == "killed"
    assert (list(runner.local_attempts()), list(runner.local_scripts())) == ([local], [])
    await runner.forget(local)
    assert not runner.local_attempts()


@contract(*HOSTS)
async def test_daemon_syncs_the_result_of_an_unreported_attempt(host):
    key = await ended_locally(host)
    await host.power_cut()
    await host.start()
    end = await host.runner.wait(key)
    assert (end.outcome, end.is_host_shutdown) == ("exited", False)


@contract(*HOSTS)
async def test_result_of_a_reported_attempt_is_not_synced(host):
    key = await host.launch(is_local=True)
    waiting = asyncio.create_task(host.runner.wait(key))
    await host.flush()
    await host.let_end(key)
    await waiting
    await host.reboot()
    assert (await host.runner.wait(key)).outcome == "lost"


@contract(*HOSTS)
async def test_result_is_not_synced_without_a_daemon(host):
    key = await host.launch(is_local=True)
    await host.flush()
    await host.stop()
    await host.let_end(key)
    await host.power_cut()
    await host.start()
    assert (await host.runner.wait(key)).outcome == "lost"


@contract(*HOSTS)
async def test_renamed_attempt_keeps_its_result_and_frees_its_key(host):
    key, new = await ended_locally(host), LogKey("new", 1)
    await host.start()
    await host.runner.rename(key, new)
    await host.runner.rename(LogKey("unknown", 1), LogKey("other", 1))
    await host.reboot()
    assert list(host.runner.local_attempts()) == [new]
    end = await host.runner.wait(new)
    assert (end.key, end.outcome) == (new, "exited")
    with pytest.raises(NotFound):
        await host.runner.wait(key)
