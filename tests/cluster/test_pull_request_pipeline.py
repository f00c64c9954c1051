"""The pipeline of docs/automate/job-files.md, run as written. Only GitHub and its `gh` are replaced."""

import os
import re
import subprocess
import sys

import pytest
import yaml

from tests import ROOT
from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.servers.git_servers import Repository

pytestmark = pytest.mark.cluster

PAGE = (ROOT / "docs/automate/job-files.md").read_text()
BLOCKS = re.findall(r"^```\w*\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
PROGRAMS = {
    "croncord": f'exec "{sys.executable}" -m croncord "$@"',
    "gh": 'test "$1 $2 $3 $4" = "pr comment 7 --body-file" && cat "$5"',
}


def block(text):
    (found,) = (it for it in BLOCKS if text in it)
    return found


def test_the_pipeline_comments_on_good_and_broken_changes_and_cannot_apply(tmp_path):
    for name, script in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    repository, job = Repository(tmp_path / "origin"), block("script_file:")
    repository.commit({"jobs/backup.yaml": job, "scripts/backup.sh": "echo old\n"})
    step = yaml.safe_load(block("pull_request"))["jobs"]["plan"]["steps"][-1]

    def shell(script, directory, variables):
        environment = os.environ | variables | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        return subprocess.run(
            ["/bin/bash", "-ec", script],
            cwd=directory,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )

    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        source = {"repository": repository.url, "path": "jobs/", "manual": True}
        node.change("PUT", "/api/v1/sources/shop", source)
        node.post("/api/v1/sources/shop/sync", {})
        admin = {"CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN}
        shell(block("token create"), tmp_path, admin).check_returncode()
        context = {
            "vars.CRONCORD_URL": node.url,
            "secrets.CRONCORD_TOKEN": (tmp_path / "plan.token").read_text().strip(),
            "github.token": "unused",
            "github.event.pull_request.number": "7",
        }
        variables = {name: context[value.strip("${} ")] for name, value in step["env"].items()}

        def pull_request(branch, files):
            repository.git("checkout", "-q", "-b", branch, "main")
            repository.commit(files)
            repository.git("clone", "-q", "--depth=1", repository.url, str(tmp_path / branch))
            return shell(step["run"], tmp_path / branch, variables)

        moved = job.replace("30 2", "30 3")
        good = pull_request("good", {"jobs/backup.yaml": moved, "scripts/backup.sh": "echo new\n"})
        assert (good.returncode, good.stderr) == (0, "")
        for text in ("can be applied", "~ update backup", "-echo old\n+echo new", "gains 7 runs"):
            assert text in good.stdout

        for branch, line, error in (
            ("syntax", "tags: ]", "is not valid YAML"),
            ("missing-secret", "secrets: [KEY]", "backup: secrets: no secret is named 'KEY'"),
        ):
            broken = pull_request(branch, {"jobs/backup.yaml": job + line})
            assert broken.returncode == 1
            assert f"\njobs/backup.yaml:4: {error}" in broken.stdout

        denied = shell("croncord job apply -f jobs/ --override test", tmp_path / "good", variables)
        assert denied.returncode == 4, denied.stderr
        assert node.get("/api/v1/jobs/backup")["script"] == "echo old\n"

        repository.git("branch", "--force", "main", "good")
        node.post("/api/v1/sources/shop/sync", {})
        assert "\n1 unchanged.\n" in shell(step["run"], tmp_path / "good", variables).stdout
