"""`croncord source`, and the checks of `croncord doctor` for sources."""

import json
import re
import shlex
import sys

import pytest

from croncord.features.sources.git_programs import ProgramCheck
from croncord.state.sources.table import SOURCES
from tests.support.backend.git_source import GitSource
from tests.support.servers.git_servers import PASSWORD, https_server, new_key
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy


@pytest.fixture
def shop(node):
    return GitSource(node.backend)


@pytest.fixture
def set_shop(croncord, node, shop):
    """Run `source set`, and poll once it is saved, as the leader does."""

    async def poll():
        await eventually(lambda: any(not it.is_checked for it in SOURCES.of(node.state).values()))
        await shop.poll()

    def run(*arguments):
        polling = node.start(poll())
        result = croncord("source", "set", "shop", *arguments)
        polling.result()
        return result

    return run


@pytest.mark.full
def test_set_waits_for_the_sync_and_reports_its_result(croncord, shop, set_shop):
    commit = shop.push(report="")
    status, out, err = set_shop("--repository", shop.repository.url, "--path", "jobs/")
    assert (status, err) == (0, "Saved source shop. Fetching the repository…\n")
    assert commit in out
    assert "Change jobs" in out
    assert croncord("source", "list")[1].splitlines()[1].split()[:2] == ["shop", "synced"]
    status, out, _ = set_shop("--path", "job")
    assert (status, "does not exist" in out) == (1, True)
    status, out, err = set_shop("--branch", "gone", "--json")
    assert (status, json.loads(out)["state"], err) == (1, "unreachable", "")
    status, out, _ = croncord("doctor", "--json")
    (check,) = (it for it in json.loads(out) if it["check"] == "sources")
    assert (status, check["verdict"], "no branch gone" in check["message"]) == (1, "bad", True)
    assert croncord("source", "delete", "shop")[0] == 0
    assert croncord("source", "show", "shop")[0] == 5


def test_set_changes_only_the_given_settings(croncord, shop):
    def settings(*arguments):
        source = json.loads(croncord("source", "set", "shop", "--no-wait", "--json", *arguments)[1])
        return source["tags"], source["prune"], source["every_seconds"]

    assert croncord("source", "set", "shop")[0] == 2
    assert settings("--repository", shop.repository.url, "--tag", "a", "--prune") == (
        ["a"],
        True,
        60,
    )
    assert settings("--every", "5m") == (["a"], True, 300)
    assert settings("--tag", "", "--no-prune") == ([], False, 300)


@pytest.mark.full
def test_suggested_exclusion_applies_to_syncs_and_plans(croncord, shop, set_shop):
    strays = {
        "package.json": '{"name": "tools"}',
        "chart/a b,[1].yaml": "db: {host: x}",
        "x.yml": "[",
    }
    shop.repository.commit(strays)
    shop.push(report="")
    (shop.repository.directory / "README.md").symlink_to("jobs/report.toml")
    shop.repository.commit({})
    plan = ("job", "plan", "-f", str(shop.repository.directory), "--source", "shop")
    status, _, err = set_shop("--repository", shop.repository.url, "--exclude", "*.yml")
    (command,) = set(re.findall(r"`croncord source set shop (.*)`", err))
    assert (status, command in croncord(*plan)[2]) == (1, True)
    assert set_shop(*shlex.split(command))[0] == 0
    assert set_shop("--every", "5m")[0] == 0
    assert croncord(*plan)[:2] == (0, "1 unchanged.\n")
    assert set_shop("--exclude", "")[0] == 1
    assert "not a supported pattern" in croncord("source", "set", "shop", "--exclude", "**/a")[2]


@pytest.mark.full
def test_show_prints_warnings_and_jobs_name_a_failed_source(croncord, node, shop):
    node.do(shop.create())
    shop.push(report='after = ["extrcat"]')
    node.do(shop.poll())
    assert "report: Upstream job 'extrcat'" in croncord("source", "show", "shop")[2]
    shop.push(broken='secrets = ["GONE"]')
    node.do(shop.poll())
    assert croncord("source", "show", "shop")[2].count("extrcat") == 1
    assert "shop (source failed)" in croncord("job", "list")[1]
    assert "jobs/broken.toml:3" in croncord("job", "show", "report")[1]


def test_plan_warns_of_a_change_that_needs_an_admins_sync(croncord, node, shop):
    node.do(shop.create())
    shop.push(report='approver = "admin"')
    node.do(shop.poll())
    shop.push(report='approver = "admin"\nnice = 1')
    path = str(shop.repository.directory / "jobs")
    status, _, err = croncord("job", "plan", "-f", path, "--source", "shop")
    assert (status, "only an admin's `croncord source sync shop`" in err) == (0, True)


@pytest.mark.full
def test_password_file_from_powershell(croncord, shop, set_shop, tmp_path, monkeypatch):
    shop.push(report="")
    file = tmp_path / "token"
    file.write_text(PASSWORD + "\r\n", encoding="utf-16")
    with https_server(tmp_path / "https") as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(server.ca_file))
        url = server.url(shop.repository)
        assert set_shop("--repository", url, "--password-file", str(file))[0] == 0
    file.write_text("\n")
    assert "the file is empty" in croncord("source", "set", "shop", "--password-file", str(file))[2]


@pytest.mark.full
def test_sync_succeeds_only_if_the_commit_is_applied(croncord, node, shop):
    node.do(shop.create(prune=True, prune_limit=0))
    status, out, _ = croncord("source", "sync", "shop")
    assert (status, out.splitlines()[0]) == (0, "+ create report")
    shop.push(report='schedule = "soon"')
    status, _, err = croncord("source", "sync", "shop")
    assert (status, "jobs/report.toml:3" in err) == (2, True)
    commit = shop.push(report=None, other="")
    assert croncord("source", "sync", "shop")[0] == 6
    assert "- delete report" in croncord("source", "show", "shop")[1]
    status, out, _ = croncord("source", "sync", "shop", "--allow-deletes", "--json")
    assert (status, json.loads(out)["source"]["commit"]) == (0, commit)
    shop.repository.commit({"jobs/other.toml": None}, "Newer")
    source = json.loads(croncord("source", "sync", "shop", "--commit", commit, "--json")[1])[
        "source"
    ]
    assert (source["state"], source["commit_subject"]) == ("pinned", "Change jobs")
    assert source["committed_at"] == "2026-03-01T12:00:00.000Z"


@pytest.mark.full
async def test_voter_reports_only_the_missing_programs_that_it_needs(
    backend, tmp_path, monkeypatch
):
    check = ProgramCheck(backend.replica)

    def missing():
        assert not list(ProgramCheck(backend.replica).checks())
        with monkeypatch.context() as bare_host:
            bare_host.setenv("PATH", str(tmp_path))
            bare_host.setitem(sys.modules, "yaml", None)
            return [it.message.split()[0] for it in check.checks()]

    assert missing() == []
    shop = await GitSource(backend).create()
    await shop.sync()
    assert missing() == ["git"]
    shop.repository.commit({"jobs/a.yaml": "name: a\nscript: date\n"})
    await shop.sync()
    known_hosts = "127.0.0.1 " + new_key(tmp_path / "key")
    key = (tmp_path / "key").read_text()
    await shop.set(repository="git@127.0.0.1:shop", ssh_key=key, known_hosts=known_hosts)
    assert missing() == ["git", "ssh", "PyYAML"]
