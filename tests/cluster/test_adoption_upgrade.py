"""Jobs that release 0.5.0 has adopted are watched after the upgrade, and one command updates them."""

import json
import subprocess
import sys

import pytest

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.sources import timer_source
from croncord.features.discovery.host.timer_entries import TimerUnits
from croncord.features.imports.systemd.host import Directories
from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for
from tests.support.releases import release_at

pytestmark = [pytest.mark.cluster, pytest.mark.full]

RELEASE = release_at(5)
PROBLEMS = "/api/v1/problems?kind=adoption"
DIGESTS_OF_TIMER = """
import json, pathlib, sys
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.timers import Timers
[found] = Timers(Machine("n1", root=pathlib.Path(sys.argv[1]))).found.values()
print(json.dumps(found.spec.origin.imported))
"""


def test_only_a_real_change_is_reported_and_all_jobs_are_updated(tmp_path):
    def cli(*words):
        return run_cli(*words, "--url", node.url, "--token", TOKEN).stdout

    crontab = tmp_path / "samples/etc/cron.d/shop"
    crontab.parent.mkdir(parents=True)
    crontab.write_text('MAILTO=""\nA=1\n0 3 29 2 * root same\nB=1\n0 4 29 2 * root changed\n')
    fleet = Fleet(tmp_path, 1, "--discovery-samples", str(crontab.parents[2]))
    [node] = fleet.nodes
    node.release = RELEASE
    with fleet:
        assert "Adopted 2 entries" in cli("discover", "adopt", "--node", "n1", "--yes")
        node.stop()
        crontab.write_text(crontab.read_text().replace("B=1", "B=2"))
        node.release = None
        node.start()
        fleet.wait_ready()

        [problem] = wait_for(lambda: node.get(PROBLEMS)["items"], what="the check of the host")
        assert (problem["name"], "B has another" in problem["detail"]) == ("shop-changed", True)
        assert "shop-changed, shop-same" in cli("doctor")
        assert node.get("/api/v1/jobs/shop-changed")["environment"]["B"] == "1"

        assert "Updated 2 jobs" in cli("discover", "update", "--all", "--yes")
        assert node.get("/api/v1/jobs/shop-changed")["environment"]["B"] == "2"
        command = "job edit --autonomous shop-changed shop-same"
        assert f"`croncord {command}`" in cli("doctor")
        cli(*command.split())
        checks = [it for it in json.loads(cli("doctor", "--json")) if it["check"] != "alerts"]
        assert (node.get(PROBLEMS)["items"], "shop-" in str(checks)) == ([], False)


def test_a_service_is_still_translated_as_in_that_release(tmp_path):
    """Otherwise an upgrade would report each of its timer jobs as changed."""
    units = tmp_path / "etc/systemd/system"
    (units / "timers.target.wants").mkdir(parents=True)
    (units / "timers.target.wants/a.timer").symlink_to("/etc/systemd/system/a.timer")
    (units / "a.timer").write_text("[Timer]\nOnCalendar=daily\n")
    (units / "a.service").write_text(
        "[Unit]\nConditionPathExists=/srv\n[Service]\nType=oneshot\nUser=backup\nNice=5\n"
        "Environment=A=1\nEnvironmentFile=-/etc/a\nExecStartPre=-/bin/true\nExecStart=/bin/echo $A\n"
    )
    command = [sys.executable, "-c", DIGESTS_OF_TIMER, tmp_path]
    old = subprocess.check_output(command, cwd=RELEASE.source, env=RELEASE.environment())

    folders, machine = Directories([units]), Machine("n1", root=tmp_path)
    source = timer_source(machine, TimerUnits.read("a.timer", folders), folders, is_marked=True)
    assert source.translation
    assert source.translation.items() <= json.loads(old).items()
