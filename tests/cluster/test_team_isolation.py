"""A real node enforces the rights of a job when its run starts."""

import getpass

import pytest

from croncord.__main__ import main
from tests.support.nodes.fleet import TOKEN, Fleet

pytestmark = pytest.mark.cluster

READ_TOKEN = 'cat "$CRONCORD_FILES/../../../admin.token"'
CRONTAB = "SHELL=/bin/bash\nBASH_ENV=/etc/profile\n0 3 * * * echo nightly\n"


def test_teams_and_starters_get_no_more_than_their_grants(tmp_path, capfd):
    with Fleet(tmp_path, 1) as fleet:
        node, daemon_user = fleet["n1"], getpass.getuser()

        def croncord(*arguments, token=TOKEN):
            status = main(["--url", node.url, "--token", token, *arguments])
            return status, "".join(capfd.readouterr())

        def token(name, **fields):
            return node.post("/api/v1/tokens", {"name": name, **fields})["token"]

        grant = {"role": "operator", "tags": ["team-a"]}
        plain = token("plain", grants=[grant])
        trusted = token("trusted", grants=[grant | {"run_as": [daemon_user]}])
        script = tmp_path / "script.sh"
        script.write_text(READ_TOKEN)
        create = ("job", "create", "grab", "--script", str(script), "--tag", "team-a")
        status, printed = croncord(*create, "--user", daemon_user, token=plain)
        assert (status, "run_as" in printed) == (4, True), printed
        is_named = "the node's credentials: token:trusted" in " ".join(
            croncord("doctor")[1].split()
        )
        assert is_named == (daemon_user == "root")

        node.call("PUT", "/api/v1/secrets/DB", {"value": "first-value"})
        script.write_text("echo $DB | base64")
        more = ("--user", daemon_user, "--secret", "DB", "--tag", "team-b")
        assert croncord(*create, *more, token=trusted)[0] == 0
        assert croncord("job", "run", "grab", "--wait", token=trusted)[0] == 0
        node.call("PUT", "/api/v1/secrets/DB", {"value": "only-for-b", "tags": ["team-b"]})
        assert croncord("job", "run", "grab", "--wait", token=trusted)[0] == 1
        (run,) = node.get("/api/v1/runs?state=failed")["items"]
        assert "no longer available to this job" in run["detail"]

        crontab = tmp_path / "crontab"
        crontab.write_text(CRONTAB)
        assert croncord("import", "cron", str(crontab), "--any-node", "--yes")[0] == 0
        (job,) = (it for it in node.get("/api/v1/jobs")["items"] if it["name"] != "grab")
        starter = token("ci", scopes=["run"])
        for variable in ("BASH_ENV=$(id >&2)", "PATH=/srv", "SHELL=/srv/sh"):
            status, printed = croncord("job", "run", job["name"], "--env", variable, token=starter)
            assert (status, "can run other code" in printed) == (4, True), printed
