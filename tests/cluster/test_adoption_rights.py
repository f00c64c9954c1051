"""On a real node, an admin's adoption or update does not make an editor's script run as root."""

import os

import pytest

from croncord.domain.jobs.imported_lines import digest_of
from tests.support.nodes.fleet import TOKEN, Fleet, run_cli
from tests.support.releases import release_at

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to run jobs as other users"),
]

LINE = "30 3 29 2 * root echo weekly scrub"
FORGED = f"""
name = "own"
script = "id -un"
tags = ["team-a"]
user = "nobody"
target = {{ nodes = ["n1"] }}
origin = {{ crontab = "/etc/cron.d/app on n1", line = "{LINE}", imported = {{ user = "{digest_of("nobody")}" }} }}
"""


class Site:
    """One node with a crontab, an admin, and an editor who can view all jobs."""

    def __init__(self, path, text):
        self.crontab = path / "samples/etc/cron.d/app"
        self.crontab.parent.mkdir(parents=True)
        self.crontab.write_text(text)
        self.fleet = Fleet(path, 1, "--discovery-samples", str(path / "samples"))
        [self.node] = self.fleet.nodes

    def add_editor(self):
        grants = [{"role": "operator", "tags": ["team-a"], "run_as": ["nobody"]}, {}]
        self._token = self.node.post("/api/v1/tokens", {"name": "ed", "grants": grants})["token"]

    def admin(self, *words, token=TOKEN):
        done = run_cli(*words, "--url", self.node.url, "--token", token)
        return done.stdout + done.stderr

    def editor(self, *words):
        return self.admin(*words, token=self._token)

    def user_of(self, job):
        """Run a job that prints its user."""
        self.editor("job", "run", job, "--wait")
        return self.editor("job", "logs", job).split()[0]

    def edit_script_and_give_line_to_root(self):
        self.admin("discover", "adopt", "--node", "n1", "--tag", "team-a", "--yes")
        self.editor("job", "edit", "app-report", "--command", "id -un")
        self.crontab.write_text(self.crontab.read_text().replace("nobody", "root"))


def accept_option(preview):
    return preview.partition("anyway, add ")[2].split()[:2]


def test_a_false_origin_and_a_dependency_change_nothing_of_roots_entry(tmp_path):
    site = Site(tmp_path, f"{LINE}\n")
    with site.fleet:
        site.add_editor()
        (tmp_path / "own.toml").write_text(FORGED)
        site.editor("job", "apply", "-f", str(tmp_path / "own.toml"), "--yes")
        printed = site.admin("discover", "adopt", "--node", "n1", "--yes")
        assert site.user_of("own") == "nobody"
        assert "token:ed, who saved that, is not allowed to run a job as root" in printed
        [job] = (it for it in site.node.get("/api/v1/jobs")["items"] if it["name"] != "own")
        assert (job["user"], job["autonomous"]) == ("root", True)

        assert "use wait_for" in site.editor("job", "edit", "own", "--after", job["name"])
        assert site.node.get(f"/api/v1/jobs/{job['name']}")["version"] == job["version"]


def test_an_edited_script_runs_as_the_new_user_only_after_its_confirmation(tmp_path):
    site = Site(tmp_path, "30 3 29 2 * nobody report\n")
    with site.fleet:
        site.add_editor()
        site.edit_script_and_give_line_to_root()
        preview = site.admin("discover", "update", "app-report", "--yes")
        assert site.user_of("app-report") == "nobody"
        assert "    script, saved by token:ed at " in preview
        assert "    | id -un\n" in preview

        site.admin("discover", "update", "app-report", "--yes", *accept_option(preview))
        assert site.user_of("app-report") == "root"
        assert "adopted code" not in site.admin("doctor")


def test_doctor_names_a_job_that_release_0_6_gave_to_root(tmp_path):
    site = Site(tmp_path, "30 3 29 2 * nobody report\n")
    site.node.release = release_at(6)
    with site.fleet:
        site.add_editor()
        site.edit_script_and_give_line_to_root()
        site.admin("discover", "update", "app-report", "--yes")
        assert site.user_of("app-report") == "root"
        site.node.stop()
        site.node.release = None
        site.node.start()
        site.fleet.wait_ready()

        assert "could not have chosen that user: app-report" in site.admin("doctor")
        preview = site.admin("discover", "update", "app-report", "--yes")
        site.admin("discover", "update", "app-report", "--yes", *accept_option(preview))
        assert "adopted code" not in site.admin("doctor")
