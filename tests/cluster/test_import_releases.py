"""The import commands through a follower of this release and of the previous one."""

import json

import pytest

from croncord.__main__ import main
from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.releases import releases

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("release", ["current", "b51ee48"])
def test_import_creates_updates_and_deletes(release, tmp_path, monkeypatch, capfd):
    fleet = Fleet(tmp_path)
    for node in fleet.nodes:
        node.release = None if release == "current" else {it.name: it for it in releases()}[release]
    with fleet:
        fleet.start_cluster()
        follower = fleet.followers()[0]
        monkeypatch.setenv("CRONCORD_URL", follower.url)
        monkeypatch.setenv("CRONCORD_TOKEN", TOKEN)

        def run(text, *command):
            (tmp_path / "x").write_text(text)
            status = main([*command, str(tmp_path / "x"), "--tz", "UTC", "--paused", "--json"])
            out, err = capfd.readouterr()
            assert ("not atomic" in err) == (release != "current")
            return status, [it["job"] for it in json.loads(out) if it["refused"]]

        assert run("0 1 * * * /opt/a.sh\n0 2 * * * /opt/b.sh\n", "crontab", "import") == (0, [])
        assert run("0 3 * * * /opt/a.sh\n", "crontab", "import", "--yes") == (0, [])
        shell = {"schedule": "@daily", "executor": "shell", "executor_config": {"command": "true"}}
        parents = {"child": "parent", "parent": "", "last": "lost", "lost": "x-a", "x-a": ""}
        jobs = [shell | {"name": name, "parent_job": it} for name, it in parents.items()]
        assert run(json.dumps(jobs), "import", "dkron") == (1, ["last", "lost", None])
        saved = {it["name"]: it["version"] for it in follower.get("/api/v1/jobs")["items"]}
        assert saved == {"x-a": 2, "parent": 1, "child": 1}
