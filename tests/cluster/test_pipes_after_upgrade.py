"""Lines that 0.6.0 has imported or adopted get the result of the work in their pipe."""

import json
import subprocess
import sys

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, run_cli
from tests.support.releases import release_at

pytestmark = [pytest.mark.cluster, pytest.mark.full]

WORK = "#!/bin/sh\ntest -e {broken} && {{ echo Fatal error; exit 255; }}\necho all done\n"


class Shop:
    """A node, and lines in the form that Magento installs."""

    def __init__(self, directory):
        self.directory, self.broken = directory, directory / "broken"
        self.crontab = directory / "samples/etc/cron.d/shop"
        self.crontab.parent.mkdir(parents=True)
        self.fleet = Fleet(directory, 1, "--discovery-samples", str(directory / "samples"))
        [self.node] = self.fleet.nodes

    def line(self, name):
        program = self.directory / name
        program.write_text(WORK.format(broken=self.broken))
        program.chmod(0o700)
        return f'0 3 29 2 * root {program} 2>&1 | grep -v "all done" >> {program}.log\n'

    def cli(self, *words):
        """Run a command of the node's own release."""
        words = (*words, "--url", self.node.url, "--token", TOKEN)
        if release := self.node.release:
            command = [sys.executable, "-m", "croncord", *words]
            return subprocess.check_output(
                command, cwd=release.source, env=release.environment(), text=True
            )
        done = run_cli(*words)
        return done.stdout + done.stderr

    def run_import(self, text):
        file = self.directory / "copy"
        file.write_text(text)
        command = ("crontab", "import") if self.node.release else ("import", "cron")
        return self.cli(*command, file, "--system", "--node", "n1")

    def job(self, name):
        return self.node.get(f"/api/v1/jobs/{name}")

    def results(self, name):
        """Return the exit codes of a healthy run and of a crash."""
        found = []
        for change in (lambda: self.broken.unlink(missing_ok=True), self.broken.touch):
            change()
            run = self.node.post(f"/api/v1/jobs/{name}/run")
            found.append(self.fleet.wait_run(run["id"])["exit_code"])
        return found

    def named_by_doctor(self):
        checks = [it for it in json.loads(self.cli("doctor", "--json")) if it["check"] == "scripts"]
        return {name for it in checks for name in it["message"].partition(":")[0].split(", ")}


def test_stored_jobs_get_the_result_of_the_work(tmp_path):
    shop = Shop(tmp_path)
    node, old_line, old = (
        shop.node,
        shop.line("old"),
        {"copy-old-grep", "shop-adopted-grep", "shop-edited-grep"},
    )
    original = shop.line("adopted") + shop.line("edited")
    shop.crontab.write_text(original)
    node.release = release_at(6)
    with shop.fleet:
        assert "Adopted 2 entries" in shop.cli("discover", "adopt", "--node", "n1", "--yes")
        shop.run_import(old_line)
        node.stop()
        node.release = None
        shop.fleet.start_cluster()

        assert not shop.named_by_doctor()
        assert shop.results("copy-old-grep") == shop.results("shop-adopted-grep") == [0, 255]
        assert not node.get("/api/v1/problems?kind=adoption")["items"]

        node.change("PATCH", "/api/v1/jobs/shop-edited-grep", {"script": "true\n"})
        shop.crontab.write_text(shop.crontab.read_text().replace("0 3 29", "5 3 29"))
        updated = shop.cli("discover", "update", "shop-adopted-grep", "shop-edited-grep", "--yes")
        assert "Updated 2 jobs" in updated, updated
        shop.run_import(old_line.replace("0 3 29", "5 3 29") + shop.line("new"))
        assert shop.job("shop-edited-grep")["script"] == "true\n"
        assert shop.job("copy-old-grep")["script"] == "#!/bin/sh\n" + old_line.partition("root ")[2]
        assert {shop.job(it)["schedule"] for it in old} == {"5 3 29 2 *"}
        assert shop.results("copy-new-grep") == [0, 255]

        released = shop.cli("discover", "release", "--node", "n1", "--yes")
        assert "Released 2 entries" in released, released
        assert shop.crontab.read_text() == original.replace("0 3 29", "5 3 29")

        shop.cli("discover", "adopt", "--node", "n1", "--yes")
        assert shop.results("shop-adopted-grep") == [0, 255]
