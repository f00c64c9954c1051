"""Fetching with real git over file://, SSH and HTTPS."""

# ruff: noqa: ASYNC221, ASYNC240

import asyncio
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest

from croncord.features.sources.git import GitCache, GitError, Limits, Remote
from croncord.jobfiles.reader import FileError
from croncord.net.proxy_variables import PROXY_VARIABLES
from tests.support.servers.git_servers import (
    COMMITTED_AT,
    HOST,
    PASSWORD,
    Repository,
    https_server,
    new_key,
    sshd,
)
from tests.support.servers.outbound_proxy import BLOCKED_HOST, tinyproxy
from tests.support.system.processes import descendants, has_ended
from tests.support.waiting import HANG_SECONDS, wait_until

pytestmark = pytest.mark.heavy

JOBS = {"jobs/a.toml": b"first\r\n", "jobs/sub dir/é.toml": b""}
NOISE = random.Random(1).randbytes(2**19)


@pytest.fixture
def repository(tmp_path):
    repository = Repository(tmp_path / "shop")
    repository.commit(JOBS | {"run.sh": "true"})
    return repository


@pytest.fixture
def fetch(tmp_path, repository):
    async def fetch(url=repository.url, *, commit="", limits=None, path="jobs/", **fields):
        remote = Remote(**{"repository": url, "branch": "main"} | fields)
        cache = GitCache(tmp_path / "cache", limits or Limits())
        async with cache.fetch("shop", remote, commit) as files:
            return {it: files.read(it) for it in files.paths if it.startswith(path)}

    return fetch


@pytest.fixture
def ssh(tmp_path):
    with sshd(tmp_path / "ssh") as server:
        yield server


@pytest.fixture
def https(tmp_path, monkeypatch):
    with https_server(tmp_path / "https") as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(server.ca_file))
        yield server


@pytest.fixture
def stalled():
    """A port that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(HANG_SECONDS)
        yield server


async def failure(fetching):
    with pytest.raises(GitError) as raised:
        await fetching
    assert raised.value.hint
    return raised.value.message


async def test_reads_the_commit_and_regular_files_outside_the_path(tmp_path, repository):
    cache = GitCache(tmp_path / "cache", Limits(file_bytes=2**18))
    remote = Remote(repository=repository.url, branch="main", path="jobs")
    (repository.directory / "link").symlink_to("run.sh")
    others = {"big": NOISE, "lfs": "version https://git-lfs.github.com/spec/v1\n"}
    commit = repository.commit(others, "Add\x1bmore\n\nBody")
    async with cache.fetch("shop", remote) as files:
        assert (files.commit.id, files.commit.subject) == (commit, "Add more")
        assert files.commit.at.isoformat() == COMMITTED_AT
        assert set(files.paths) == {*JOBS, *others, "run.sh"}
        assert files.links == {"link"}
        refused = {"big": "0.25 MiB", "lfs": "LFS"}
        for path, reason in refused.items():
            with pytest.raises(FileError, match=reason):
                files.read(path)
        assert files.read("run.sh") == b"true"


async def test_follows_a_force_push_and_fetches_an_older_commit(fetch, repository):
    first = repository.git("rev-parse", "HEAD")
    for text in (b"second", b"rewritten"):
        repository.git("reset", "--hard", first)
        repository.commit({"jobs/a.toml": text})
        assert await fetch(path="jobs/a.toml") == {"jobs/a.toml": text}
    assert await fetch(commit=first) == JOBS


async def test_wrong_locations_are_errors(fetch, repository):
    assert await failure(fetch(branch="master")) == "the repository has no branch master"
    assert await failure(fetch(commit="1" * 40)) == f"the repository has no commit {'1' * 40}"
    assert "no readable git repository" in await failure(fetch(repository.url + "-gone"))


@pytest.mark.parametrize(
    ("limits", "message"),
    [
        (Limits(download_bytes=2**18), "the download is larger than 0.25 MiB"),
        (Limits(files=3), "the commit has more than 3 files"),
    ],
)
async def test_size_limits(fetch, repository, limits, message):
    repository.commit({"jobs/big": NOISE})
    assert await failure(fetch(limits=limits)) == message


async def test_cache_is_bounded_and_deleted_with_its_source(fetch, repository, tmp_path):
    counts = []
    for text in ("a", "", "", "b", "c", "d"):
        if text:
            repository.commit({"run.sh": text})
        await fetch(limits=Limits(cached_downloads=3))
        counts.append(len(list(tmp_path.glob("cache/**/*.pack"))))
    assert counts == [1, 1, 1, 2, 3, 1]
    for sources in (["shop"], []):
        await GitCache(tmp_path / "cache").keep_only(sources)
        assert [it.stem for it in tmp_path.glob("cache/*")] == sources


@pytest.mark.parametrize(
    "name",
    ["HEAD", "config", "shallow.lock", "refs/heads/fetched.lock", "**/*.pack", "**/*.idx"],
)
async def test_damaged_cache_is_replaced(fetch, repository, tmp_path, name):
    await fetch()
    cache = tmp_path / "cache/shop.git"
    damaged = next(cache.glob(name), cache / name)
    damaged.unlink(missing_ok=True)
    damaged.write_text("[damaged")
    repository.commit({"run.sh": "false"})
    assert await fetch() == JOBS


async def test_damaged_file_is_never_returned(fetch, repository, tmp_path):
    repository.commit({"big": NOISE})
    await fetch()
    (pack,) = tmp_path.glob("cache/**/*.pack")
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.seek(2**18)
        file.write(b"damaged")
    assert "damaged" in await failure(fetch(path="big"))
    assert await fetch(path="big") == {"big": NOISE}


async def test_ignores_user_settings_and_repository_owner(fetch, repository, tmp_path, monkeypatch):
    (tmp_path / ".gitconfig").write_text("[invalid")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GIT_CONFIG_COUNT", "invalid")
    if os.geteuid() == 0:
        for path in (repository.directory, *repository.directory.rglob("*")):
            shutil.chown(path, "nobody")
    assert await fetch() == JOBS


async def test_missing_or_old_git_is_named(fetch, tmp_path, monkeypatch):
    (tmp_path / "nice").symlink_to(shutil.which("nice"))
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "git is not installed" in await failure(fetch())
    (tmp_path / "git").write_text("#!/bin/sh\necho git version 2.30.2")
    (tmp_path / "git").chmod(0o700)
    assert await failure(fetch()) == "git version 2.30.2 is too old"


async def test_ssh_with_files_saved_on_windows(fetch, repository, ssh):
    saved = {k: "\ufeff" + v.replace("\n", "\r\n").strip() for k, v in ssh.credentials.items()}
    assert await fetch(ssh.url(repository), **saved) == JOBS


async def test_ssh_checks_both_keys(fetch, repository, ssh, tmp_path):
    other = new_key(tmp_path / "other")
    for change, message in (
        ({"ssh_key": (tmp_path / "other").read_text()}, "127.0.0.1 rejected the SSH key"),
        ({"known_hosts": f"[127.0.0.1]:{ssh.port} {other}"}, "host key of 127.0.0.1 differs"),
        ({"known_hosts": f"elsewhere {other}"}, "contain no SSH host key for 127.0.0.1"),
    ):
        assert message in await failure(fetch(ssh.url(repository), **ssh.credentials | change))


@pytest.mark.full
async def test_https_credentials(fetch, repository, https):
    url = https.url(repository)
    assert await fetch(url, password=f"\ufeff{PASSWORD}\r\n") == JOBS
    https.user = "ada@example.test"
    assert await fetch(url.replace("//", "//ada%40example.test@"), password=PASSWORD) == JOBS
    for password in ("", "wrong", "e"):
        assert "denied access" in await failure(fetch(url, password=password))


async def test_https_errors(fetch, repository, https, monkeypatch):
    expected = {
        301: "redirect",
        404: "no readable git",
        503: "HTTP 503",
        400: "git failed: fatal: unable",
    }
    for https.status, message in expected.items():
        assert message in await failure(fetch(https.url(repository), password=PASSWORD))
    monkeypatch.delenv("SSL_CERT_FILE")
    assert "not trusted" in await failure(fetch(https.url(repository)))


@pytest.mark.full
@pytest.mark.parametrize("scheme", ["ssh", "https"])
async def test_proxy(fetch, repository, tmp_path, monkeypatch, request, scheme):
    server = request.getfixturevalue(scheme)
    login = server.credentials if scheme == "ssh" else {"password": PASSWORD}
    url = server.url(repository, HOST)
    repository.commit({"big": NOISE})
    for name in PROXY_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    with tinyproxy(tmp_path, HOST) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", proxy.url)
        assert await fetch(url, **login) == JOBS
        assert await fetch(server.url(repository), **login) == JOBS
        assert set(proxy.requests()) == {f"CONNECT {HOST}:{server.port}"}
        assert "HTTP 403" in await failure(fetch(server.url(repository, BLOCKED_HOST), **login))
        monkeypatch.setenv("HTTPS_PROXY", proxy.address)
        assert "HTTP 407" in await failure(fetch(url, **login))
    assert "cannot be reached through the proxy" in await failure(fetch(url, **login))


async def test_timeout(fetch, stalled):
    url = f"https://127.0.0.1:{stalled.getsockname()[1]}/shop"
    assert "longer than 0.2 s" in await failure(fetch(url, limits=Limits(seconds=0.2)))


async def test_cancellation_ends_all_processes_and_none_shows_the_password(fetch, stalled):
    before = set(psutil.Process().children(recursive=True))
    url = f"https://127.0.0.1:{stalled.getsockname()[1]}/shop"
    task = asyncio.create_task(fetch(url, password=PASSWORD))
    with (await asyncio.to_thread(stalled.accept))[0]:
        found = descendants("name", "nice", "cmdline", "environ")
        started = {process: it for process, it in found.items() if process not in before}
        priorities = {it["nice"] for it in started.values() if "git" in it["name"]}
        assert priorities == {min(os.nice(0) + 10, 19)}
        visible = str(list(started.values()))
        assert PASSWORD[:10] not in visible
        assert "Basic" not in visible
        task.cancel()
        await asyncio.wait([task])
        wait_until(lambda: all(map(has_ended, started)))


def test_killed_node_leaves_no_process_and_no_key(tmp_path, stalled):
    known_hosts = "host " + new_key(tmp_path / "key")
    url = f"ssh://git@127.0.0.1:{stalled.getsockname()[1]}/shop"
    script = f"""
import asyncio, pathlib
from croncord.features.sources.git import GitCache, Remote
here = pathlib.Path({str(tmp_path)!r})
key = (here / "key").read_text()
remote = Remote(repository={url!r}, branch="main", ssh_key=key, known_hosts={known_hosts!r})
asyncio.run(GitCache(here / "cache").fetch("shop", remote).__aenter__())
"""
    variables = os.environ | {"TMPDIR": str(tmp_path)}
    with (
        subprocess.Popen([sys.executable, "-c", script], env=variables) as node,
        stalled.accept()[0],
    ):
        started = descendants("name", of=node.pid)
        names = {it["name"] for it in started.values()}
        node.kill()
        wait_until(lambda: all(map(has_ended, started)))
    assert "ssh" in names
    files = filter(Path.is_file, tmp_path.rglob("*"))
    assert [it.name for it in files if b"PRIVATE KEY" in it.read_bytes()] == ["key"]


@pytest.mark.skipif(os.geteuid() != 0, reason="switches users")
async def test_local_repository_is_read_with_the_rights_of_the_job_user(tmp_path):
    cache = GitCache(tmp_path / "cache", reader=(1, 1, 4242))
    with tempfile.TemporaryDirectory() as directory:
        repository = Repository(Path(directory, "shop"))
        repository.commit(JOBS)
        subprocess.run(["chmod", "-R", "a+rX", repository.directory], check=True)
        remote = Remote(repository=repository.url, branch="main")
        with pytest.raises(GitError, match="no readable git repository"):
            await cache.fetch("shop", remote).__aenter__()
        os.chown(directory, 0, 4242)
        Path(directory).chmod(0o710)
        async with cache.fetch("shop", remote) as files:
            assert {it: files.read(it) for it in files.paths} == JOBS
    assert {it.stat().st_uid for it in (tmp_path / "cache").rglob("*")} == {0}
