"""A bug in every background task of every feature, on three real nodes."""

import re

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.nodes.tls_fleet import croncord

pytestmark = pytest.mark.cluster

PROGRAM = """
import asyncio, functools, pathlib
from croncord.__main__ import main
from croncord.features import feature_modules

async def run_until_flag_is_deleted(start, flag):
    async with asyncio.TaskGroup() as group:
        group.create_task(start())
        flag.touch()
        while flag.exists():
            await asyncio.sleep(0.1)
        raise KeyError("planted bug")

def with_bugs(tasks, services, settings):
    for name, start in tasks(services, settings):
        flag = pathlib.Path({flags!r}, f"{{settings.name}}.{{name}}")
        yield name, functools.partial(run_until_flag_is_deleted, start, flag)

for module in feature_modules("tasks"):
    module.tasks = functools.partial(with_bugs, module.tasks)
raise SystemExit(main())
"""


def text(node, path):
    return node.call("GET", path).body.decode()


def cli(node, *arguments):
    return croncord(*arguments, "--url", node.url, "--token", TOKEN).stdout


def test_failing_feature_tasks_are_restarted_and_reported_by_every_member(tmp_path):
    flags = tmp_path / "flags"
    flags.mkdir()
    with Fleet(tmp_path).running(("-c", PROGRAM.format(flags=str(flags)))) as fleet:
        leader, follower, _ = fleet.leader_first()
        running = {it.suffix[1:]: it for it in flags.glob(f"{leader.name}.*")}
        assert {"notifier", "git-sources", "calendar-feeds"} < set(running)
        for flag in running.values():
            flag.unlink()
        wait_for(lambda: all(it.exists() for it in running.values()), what="the restarts")

        reported = f'croncord_checks_failed{{check="tasks"}} {len(running)}\n'
        wait_for(lambda: reported in text(follower, "/metrics"), what="the follower's metrics")
        doctor, page = cli(follower, "doctor", "--json"), text(follower, "/nodes")
        for name in running:
            message = f"background task {name} failed with KeyError"
            assert f"{leader.name}: {message}" in doctor
            assert message in page
        assert "background task" in cli(follower, "cluster", "status")
        wait_for(lambda: all(it.is_ready() for it in fleet.nodes), what="readiness")

        leader.post("/api/v1/jobs", {"name": "backup", "script": "true"})
        fleet.wait_run(leader.post("/api/v1/jobs/backup/run")["id"], "succeeded")
        failures = re.findall(r'failures_total\{task="(.+)"\} ([1-9]\d*)', text(leader, "/metrics"))
        assert dict(failures) == dict.fromkeys(running, "1")
