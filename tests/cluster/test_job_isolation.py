"""With default settings, a job gets nothing of its node, also after an upgrade from 0.7.0."""

import os
import shutil
import stat
import tempfile
from pathlib import Path

import psutil
import pytest

from croncord.node.process.launcher import PROGRAM
from tests.support.nodes.fleet import Fleet, FleetNode, free_ports, wait_for
from tests.support.prerequisites import needs
from tests.support.releases import release_at
from tests.support.system.unix_users import (
    AS_JOB_USER,
    JOB_UID,
    host_with_job_user,
    with_default_users,
)

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.no_rerun,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can separate users"),
]

WHO = '#!/bin/sh\necho "$(id -un) $HOME"'
PROBE = """#!/bin/sh
for path in $FILES; do
  [ -r "$path" ] && echo "reads $path"
  [ -w "$path" ] && echo "writes $path"
done
for pid in $PIDS $PPID; do
  kill -0 "$pid" 2>/dev/null && echo "signals $pid"
  cat "/proc/$pid/environ" >/dev/null 2>&1 && echo "traces $pid"
done
id -un
"""
COMMIT = """git init -q -b main git
cd git
printf 'name = "synced"\\nscript = "true"\\n' >synced.toml
git add .
git -c user.name=a -c user.email=a@example.com commit -q -m a
"""
PLANT = """cd ..
for link in raft/link sources/link vault.json "runs/$RUN.1/contents"; do ln -s "$VICTIM" "$link"; done
mkdir -p runs/ended
rm node.json address
echo done
"""
WAITS = """#!/bin/sh
echo before
until [ -e go ]; do sleep 0.1; done
echo after
echo kept >"$CRONCORD_FILES/a"
echo ::output key=value
"""


class Host:
    """One node, whose user `croncord` has the data directory as its home, as with the package."""

    def __init__(self, directory):
        self.fleet = Fleet(directory, 1)
        self.fleet.token_file.chmod(0o600)
        self.node = self.fleet["n1"]
        self.data_dir = self.node.data_dir
        self.inside = host_with_job_user(directory, self.data_dir)
        self.old_release = release_at(7)

    def start(self, *, level=None, as_job_user=False, **variables):
        if self.node.is_alive:
            assert self.node.stop() == 0
        if as_job_user and not self.data_dir.exists():
            self.data_dir.mkdir(mode=0o700)
            for path in (self.data_dir, self.fleet.token_file):
                os.chown(path, JOB_UID, JOB_UID)
        self.node.release = self.old_release if level == 7 else None
        self.node.inside = [*self.inside, *(AS_JOB_USER if as_job_user else ())]
        self.node.start(environment=with_default_users() | variables)
        self.fleet.wait_ready()

    def operator(self):
        created = self.node.post("/api/v1/tokens", {"name": "ops", "role": "operator"})
        return {"Authorization": f"Bearer {created['token']}"}

    def save(self, name, script, token=None, **fields):
        return self.node.call(
            "PUT", f"/api/v1/jobs/{name}", {"script": script, **fields}, **(token or {})
        )

    def output(self, name):
        run = self.fleet.wait_run(self.node.post(f"/api/v1/jobs/{name}/run")["id"])
        return self.log(run["id"]).strip() if run["state"] == "succeeded" else run["error"]

    def log(self, run_id):
        return self.node.call("GET", f"/api/v1/runs/{run_id}/log").body.decode()

    def release_level(self):
        self.node.post("/api/v1/cluster/release-level")
        wait_for(lambda: self.node.get("/api/v1/cluster")["level"]["agreed"] == 8)

    def probe(self, token, old_runs=()):
        """Return what an operator's job gets of the node, and its user."""
        home = self.data_dir / "job-home"
        own = [home, *home.rglob("*"), *self.data_dir.glob(".*"), *self.data_dir.glob("runs/*.1")]
        files = [self.fleet.token_file, self.data_dir, *self.data_dir.rglob("*")]
        files = [it for it in files if not it.is_symlink() and it not in own]
        files = [it for it in files if it.parent not in old_runs or it.name in ("order", "control")]
        daemon = psutil.Process(self.node.process.pid)
        pids = [it.pid for it in (daemon, *daemon.children())]
        environment = {"FILES": " ".join(map(str, files)), "PIDS": " ".join(map(str, pids))}
        assert "admin.token" in environment["FILES"]
        assert self.save("probe", PROBE, token, environment=environment).status in (200, 201)
        return self.output("probe")


def has_taken_files(node):
    return "took the node's files" in node.log.read_text()


@pytest.fixture
def host():
    with tempfile.TemporaryDirectory() as directory:  # pytest keeps its own directory closed
        Path(directory).chmod(0o755)
        host = Host(Path(directory))
        yield host
        host.fleet.close()


def test_a_new_node_keeps_jobs_out_and_allowing_other_users_changes_no_job(host):
    host.start()
    token = host.operator()
    host.save("plain", WHO)
    host.save("root", WHO, user="root")
    assert host.probe(token) == "croncord"
    assert "the host does not allow other users" in host.output("root")
    host.start()
    assert "the host does not allow other users" in host.output("root"), "it is no old node"

    host.start(CRONCORD_ALLOW_OTHER_USERS="true")
    assert host.output("plain") == f"croncord {host.data_dir}/job-home"
    assert host.output("root") == "root /root"
    assert host.save("mine", WHO, token, user="root").status == 403
    assert host.save("root", "id", token, user="root").status == 403
    body = {"environment": {"BASH_ENV": "x"}}
    assert host.node.call("POST", "/api/v1/jobs/root/run", body, **token).status == 403


def test_only_admins_put_jobs_on_a_member_of_an_ordinary_user(host):
    host.start(as_job_user=True)
    token = host.operator()
    refused = host.save("mine", WHO, token)
    assert (refused.status, "the cluster's keys" in refused.json()["detail"]) == (403, True)
    host.save("admins", WHO)
    assert host.output("admins").startswith("croncord ")
    body = {"environment": {"BASH_ENV": "x"}}
    assert host.node.call("POST", "/api/v1/jobs/admins/run", body, **token).status == 403

    host.start(as_job_user=True, CRONCORD_TRUST_EDITORS="true")
    assert host.save("mine", WHO, token).status == 201
    assert host.output("mine").startswith("croncord ")
    host.node.post("/api/v1/nodes/n1/drain")
    waiting = host.node.call("POST", "/api/v1/jobs/admins/run", body, **token).json()
    host.start(as_job_user=True)
    host.node.post("/api/v1/nodes/n1/undrain")
    assert "gets the cluster's keys" in host.fleet.wait_run(waiting["id"])["error"]
    assert "only an admin may save one" in host.output("mine")


def test_jobs_of_a_root_node_stay_root_explicitly(host):
    host.start(level=7)
    token = host.operator()
    host.save("old", WHO, token)
    host.node.post("/api/v1/cluster/hold-level")
    for level in (None, 7, None):
        host.start(level=level)
        assert host.output("old") == "root /root"
    host.release_level()

    assert host.node.get("/api/v1/jobs/old")["user"] == "root"
    assert host.save("old", WHO + "\n# edited").json()["user"] == "root"
    assert host.output("old") == "root /root"
    assert host.save("old", "id", token).status == 403
    assert host.probe(token) == "croncord"
    assert host.save("old", WHO, token, user="croncord").status == 200
    assert host.output("old").startswith("croncord ")


def test_a_node_takes_its_files_from_its_former_user_once_no_rollback_is_possible(host, tmp_path):
    home = host.data_dir / "job-home"
    host.start(level=7, as_job_user=True)
    token = host.operator()
    host.save("old", f"{WHO} | tee -a notes >/dev/null; tail -n 1 notes; wc -l <notes", token)
    waits = 'until [ -e go ]; do sleep 0.1; done; echo kept >"$CRONCORD_FILES/a"; echo ended'
    host.save("long", waits, token)
    long = host.node.post("/api/v1/jobs/long/run")["id"]
    wait_for(lambda: host.node.get(f"/api/v1/runs/{long}")["state"] == "running")
    host.node.post("/api/v1/cluster/hold-level")
    for count, level in enumerate((None, 7, None), start=1):
        host.start(level=level, as_job_user=level == 7)
        assert host.output("old") == f"croncord {home}\n{count}"

    (victim := tmp_path / "victim").mkdir(mode=0o700)
    (victim / "file").write_text("root's")
    host.save("commit", COMMIT)
    assert host.output("commit") == ""
    source = host.node.call("PUT", "/api/v1/sources/git", {"repository": f"file://{home}/git"})
    assert source.status in (200, 201), source.body
    host.node.post("/api/v1/sources/git/sync", {})
    assert (
        host.save("plant", PLANT, token, environment={"VICTIM": str(victim), "RUN": long}).status
        == 201
    )
    assert host.output("plant") == "done"
    host.release_level()
    wait_for(lambda: has_taken_files(host.node))
    host.fleet.wait_ready()

    assert host.probe(token, list(host.data_dir.glob("runs/*.1"))) == "croncord"
    assert stat.S_IMODE((host.data_dir / "runs/ended").stat().st_mode) == 0o700
    host.node.post("/api/v1/sources/git/sync", {})
    assert host.output("old") == f"croncord {home}\n4"
    host.save("root", WHO, user="root")
    assert "the host does not allow other users" in host.output("root")
    shutil.copy(victim / "file", home / "go")
    ended = host.fleet.wait_run(long)
    assert (ended["state"], ended["files"]["count"]) == ("succeeded", 1)
    assert [it.name for it in victim.iterdir()] == ["file"]


@pytest.mark.full
@needs("cc")
def test_scripts_of_the_compiled_shim_keep_their_logs_and_results_while_the_files_are_taken(host):
    """That shim execs the Python one for a kill or a leftover, which opens the run's files again."""
    host.old_release = host.old_release.with_compiled_shim(host.fleet.directory / "release")
    host.start(level=7, as_job_user=True)
    endings = {
        "exits": "exit 7",
        "leaves": "sleep 600 >/dev/null 2>&1 &\nexit 7",
        "killed": "trap 'echo trapped; exit 9' TERM; echo waiting; sleep 600 & wait",
    }
    runs = {}
    for name, ending in endings.items():
        host.save(name, WAITS + ending)
        runs[name] = host.node.post(f"/api/v1/jobs/{name}/run")["id"]
    wait_for(lambda: all(host.log(it) == "before\n" for it in runs.values()))
    host.node.post("/api/v1/cluster/hold-level")
    host.start()
    host.release_level()
    wait_for(lambda: has_taken_files(host.node))
    host.fleet.wait_ready()
    assert [Path(it.exe()).name for it in host.fleet.shims()] == [PROGRAM.name] * len(runs)

    (host.data_dir / "job-home/go").touch()
    wait_for(lambda: "waiting" in host.log(runs["killed"]))
    host.node.post(f"/api/v1/runs/{runs['killed']}/kill")
    ended = {name: host.fleet.wait_run(it) for name, it in runs.items()}
    results = {name: (it["state"], it["exit_code"]) for name, it in ended.items()}
    assert results == {"exits": ("failed", 7), "leaves": ("failed", 7), "killed": ("killed", 9)}
    for name, run in ended.items():
        rest = "waiting\ntrapped\n" if name == "killed" else ""
        assert host.log(run["id"]) == f"before\nafter\n::output key=value\n{rest}"
        assert (run["attempt"], run["files"]["count"], run["messages"]["outputs"]) == (
            1,
            1,
            {"key": "value"},
        )


@pytest.mark.full
def test_members_and_a_worker_take_their_files(host):
    directory = host.fleet.directory
    fleet = Fleet(directory, 2)
    worker = FleetNode(fleet, "w1", *free_ports(2), ["--role", "worker", "--join", fleet["n1"].url])
    nodes = [*fleet.nodes, worker]
    for node in nodes:
        node.data_dir.mkdir(mode=0o700)
        node.release, node.inside = release_at(7), [*host.inside, *AS_JOB_USER]
    for path in (fleet.token_file, directory / "secret", *(it.data_dir for it in nodes)):
        os.chown(path, JOB_UID, JOB_UID)
    try:
        fleet.start_cluster()
        member = fleet["n1"]
        token = member.post("/api/v1/cluster/join-token", {"role": "worker"})["token"]
        worker.start(environment=os.environ | {"CRONCORD_JOIN_TOKEN": token})
        wait_for(lambda: [it["state"] for it in member.get("/api/v1/nodes")["items"]] == ["up"] * 3)
        for node in nodes:
            assert node.stop() == 0
            node.release, node.inside = None, host.inside
            node.start(environment=with_default_users())
            if node is not worker:
                wait_for(node.is_ready)
        wait_for(lambda: all(map(has_taken_files, nodes)))
        wait_for(fleet["n2"].is_ready)
        keys = [directory / "secret", directory / "n1/admin.token", directory / "w1/worker.key"]
        assert all(it.exists() for it in keys)
        script = "\n".join(f"test ! -r {it}" for it in keys)
        for node in nodes:
            job = {"name": node.name, "script": script, "target": {"nodes": [node.name]}}
            member.post("/api/v1/jobs", job)
            run = fleet.wait_run(member.post(f"/api/v1/jobs/{node.name}/run")["id"])
            assert run["state"] == "succeeded"
            assert psutil.Process(node.process.pid).uids() == (0, 0, 0)
    finally:
        fleet.close()
