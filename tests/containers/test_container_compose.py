"""The Compose cluster, started with the commands in the file's header."""

import re

import pytest

from tests.support.system.container_engine import NAMES, run
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

DELAYED = "The container exits with status {} in 60 seconds"


def test_the_cluster_survives_a_crash_and_new_containers(project):
    (link,) = re.findall(r"\S+/setup\?token=\S+", project.follow_header())
    assert link.startswith("http://localhost:8470/setup?")
    page = run("curl", "--fail", "--noproxy", "*", link).stdout
    assert "Create account" in page
    n1 = project.node("n1")
    n1.cli("secret", "set", "GREETING", "--file", "-", input="hello")
    n1.create_job("where", '[ "$GREETING" = hello ] && hostname', "--secret", "GREETING")
    assert project.run_everywhere("where") == list(NAMES)
    assert [it for it in NAMES if re.search(r"http://n\d:8470/setup", project.node(it).log())] == []

    leader = project.node(n1.json("cluster", "status")["leader"])
    crash = "kill -KILL $(cut -d' ' -f1 /proc/1/task/1/children)"
    project.engine.attempt("exec", leader.name, "sh", "-c", crash)
    wait_until(lambda: leader.inspect("RestartCount") == "1", "the engine to restart the leader")
    assert project.run_everywhere("where") == list(NAMES)

    project.engine("kill", project.node("n3").name)
    n1.wait_ready()
    before = n1.run_job("where", "--node", "n2")

    project.shell("docker compose down")
    project.follow_header()
    assert project.run_everywhere("where") == list(NAMES)
    assert project.node("n3").cli("run", "logs", before) == "n2"


def test_a_job_gets_neither_the_secret_nor_the_files_and_processes_of_a_node(project):
    project.follow_header()
    project.wait_all_up()
    assert project.node("n1").reach_of_a_job("/run/secrets/cluster") == []


def test_the_cluster_starts_after_a_reboot(project):
    project.follow_header()
    project.node("n1").create_job("where", "hostname")
    project.shell("docker compose stop")
    # podman-restart.service selects containers with this policy; Docker starts them too.
    nodes = [project.node(name) for name in NAMES]
    assert {it.inspect("HostConfig.RestartPolicy.Name") for it in nodes} == {"always"}
    project.engine("start", *(it.name for it in reversed(nodes)))
    assert project.run_everywhere("where") == list(NAMES)


def test_a_removed_node_waits_before_it_is_restarted(project):
    project.follow_header()
    n1, n3 = project.node("n1"), project.node("n3")
    n1.create_job("hello", "true")
    project.run_everywhere("hello")
    n1.cli("node", "remove", "n3")
    wait_until(lambda: DELAYED.format(79) in n3.log(), "the removed node to stop")
    n1.run_job("hello")
    assert n3.inspect("RestartCount") == "0"
    project.engine("stop", n3.name)
    assert n3.inspect("State.ExitCode") == "79"


def test_a_misconfigured_node_waits_and_then_starts_with_the_corrected_file(project):
    secret = project.directory / "cluster.secret"
    secret.write_text("x" * 32)
    secret.chmod(0o644)
    project.shell("docker compose up --detach")
    n1 = project.node("n1")
    wait_until(lambda: DELAYED.format(78) in n1.log(), "the node to stop")
    assert n1.inspect("RestartCount") == "0"
    secret.chmod(0o600)
    wait_until(lambda: n1.inspect("RestartCount") == "1", "the restart", seconds=180)
    n1.wait_ready()


def test_the_cluster_runs_as_croncord_with_a_group_readable_secret(project):
    project.drop_root()
    project.follow_header()
    project.node("n1").create_job("who", "id -un")
    assert project.run_everywhere("who") == ["croncord"] * 3
