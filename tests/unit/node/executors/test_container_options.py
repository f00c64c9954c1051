"""The checks and options that need no runtime. tests/cluster/test_container_rights.py uses one."""

import os
import socket
import subprocess
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from croncord.config.loading import load_settings
from croncord.domain.model import Container
from croncord.errors import ConfigError
from croncord.node.executors import container_limits
from croncord.node.executors.container_groups import check_runc_version
from croncord.node.executors.container_limits import check_limits
from croncord.node.executors.container_options import (
    ContainerSettings,
    container_settings,
    create_arguments,
)
from croncord.node.executors.container_variables import READ_PIPED, pass_variables
from croncord.node.executors.container_volumes import resolve_volume
from croncord.node.process.job_users import Account, find_account
from croncord.node.shim.rundir import StartRefused

TEAM = Account("team", "/", "/bin/sh", 1000, 1001, (1001, 2000), is_other=True)


@pytest.fixture
def arguments(bench_request, tmp_path):
    def build(
        runtime="podman",
        account=TEAM,
        image="app",
        network="bridge",
        cli=None,
        container=None,
        helper=None,
        **fields,
    ):
        container = Container(image=image, network=network, **(container or {}))
        request = bench_request("report", container=container, **fields)
        settings = ContainerSettings(
            runtime, {Path("/usr"): False}, cli or {}, tmp_path, helper=helper
        )
        return create_arguments(settings, request, account, [], ["report", "--memory=1"])

    return build


@pytest.fixture
def resolve(tmp_path):
    for name in ("srv", "srv/in", "srv/in/drop", "srv/out", "srv2", "lib", "lib/data", "open"):
        (tmp_path / name).mkdir(0o755)
    (tmp_path / "open").chmod(0o775)
    (tmp_path / "open/sub").mkdir()
    links = {"srv/near": "out", "srv/far": "../srv2", "srv/loop": "loop/../far", "alias": "srv"}
    for name, target in (links | {"open/swapped": "/usr", "indirect": "open/swapped"}).items():
        (tmp_path / name).symlink_to(target)
    writable = ("alias", "srv/in/drop", "lib", "open", "indirect")
    allowed = {tmp_path / name: name == "srv/in" for name in ("srv/in", *writable)}
    data_dir = tmp_path / "lib/data"
    return lambda text: resolve_volume(f"{tmp_path}/{text}", allowed, data_dir, find_account(""))


@pytest.mark.parametrize(
    ("text", "source"),
    [
        ("srv:/v:ro", "srv"),
        ("alias/near:/v", "srv/out"),
        ("srv/in/drop:/v", "srv/in/drop"),
        ("open:/v", "open"),
    ],
)
def test_allowed_volume_is_mounted_by_its_real_path(resolve, tmp_path, text, source):
    assert resolve(text).source == str(tmp_path / source)


@pytest.mark.parametrize(
    ("path", "cause"),
    [
        ("srv2", "container_volume"),
        ("srv/far", "container_volume"),
        ("srv/loop", "symbolic link"),
        ("srv/../srv2", "must not contain"),
        ("srv/missing", "No such file"),
        ("srv/in", "add :ro"),
        ("srv", "add :ro"),
        ("lib", "data directory"),
        ("lib/data/runs", "data directory"),
        ("open/sub", "another user can replace"),
        ("indirect", "another user can replace"),
    ],
)
def test_volume_is_refused(resolve, path, cause):
    with pytest.raises(StartRefused, match=cause):
        resolve(f"{path}:/v")


def test_read_only_path_must_not_contain_a_writable_file_system():
    with pytest.raises(StartRefused, match="would stay writable"):
        resolve_volume("/dev:/v:ro", {Path("/dev"): True}, Path("/srv/data"), find_account(""))


@pytest.mark.parametrize(
    "entries", [["srv/in"], [""], ["/srv:/in"], ["/srv:z"], ["/a", "/a/:ro"], ["{}/runs"]]
)
def test_invalid_volume_setting_stops_the_node(tmp_path, entries):
    flags = {"data_dir": str(tmp_path), "container_volume": [it.format(tmp_path) for it in entries]}
    with pytest.raises(ConfigError, match="container_volume"):
        load_settings(flags, {}, None)


def test_cli_inherits_only_its_own_configuration(tmp_path):
    settings = load_settings({"data_dir": str(tmp_path), "container_runtime": "docker"}, {}, None)
    wanted = dict.fromkeys(("PATH", "DOCKER_CONFIG", "https_proxy"), "x")
    others = dict.fromkeys(("NOTIFY_SOCKET", "LISTEN_FDS", "VAULT_TOKEN", "CRONCORD_TOKEN"), "x")
    assert container_settings(settings, wanted | others).cli_environment == wanted


@pytest.mark.parametrize("image", ["--privileged", "dir:images", "oci-archive:/srv/a.tar"])
def test_node_refuses_options_and_transports_as_images(arguments, image):
    with pytest.raises(StartRefused, match=r"container\.image"):
        arguments(image=image)


def test_bridge_is_the_default_network_of_the_runtime(arguments):
    assert not any(it.startswith("--network") for it in arguments())
    assert "--network=host" in arguments(network="host")


def test_docker_gets_no_supplementary_groups(arguments):
    assert "--group-add=2000" in arguments("podman", network="host")
    assert "--group-add=2000" not in arguments("docker", network="host")


def test_docker_needs_a_runc_that_takes_groups_as_numbers():
    def check(component):
        check_runc_version(SimpleNamespace(call=lambda *_: f"Engine 28.2;{component};init 0.19;"))

    for component in ("runc 1.3.0", "runc 1.10.1", "crun 1.2"):
        check(component)
    with pytest.raises(StartRefused, match="upgrade runc"):
        check("runc 1.2.4")


@pytest.mark.parametrize(("runtime", "name"), [("docker", "a,source=b"), ("podman", "a\r\nb")])
def test_path_that_the_runtime_would_alter_is_refused(bench_request, tmp_path, runtime, name):
    (tmp_path / name).mkdir()
    (tmp_path / "link").symlink_to(name)
    request = bench_request("", container=Container(image="app", volumes=(f"{tmp_path}/link:/v",)))
    settings = ContainerSettings(runtime, {tmp_path: False}, {}, tmp_path / "data")
    with pytest.raises(StartRefused, match="cannot mount"):
        create_arguments(settings, request, find_account(""), [], ["true"])


def test_docker_gets_its_umask_from_a_shell(arguments):
    assert arguments("docker")[-3:] == ["--", "app", "--memory=1"]
    assert 'umask 0027 && exec "$@"' in arguments("docker", umask=0o027)


def user_options(arguments):
    return {it for it in arguments if it.startswith(("--user", "--cap"))}


@pytest.mark.parametrize("runtime", ["podman", "docker"])
def test_unprivileged_daemon_keeps_the_user_and_capabilities_of_the_image(arguments, runtime):
    daemon = TEAM._replace(groups=(), is_other=False)
    assert user_options(arguments(runtime, daemon)) == set()
    chosen = {"user": "app", "volumes": ("/usr:/v",)}
    assert user_options(arguments(runtime, daemon, container=chosen)) == {"--user=app"}


def test_user_of_the_image_cannot_replace_the_user_of_the_job(arguments):
    root = TEAM._replace(uid=0, is_other=False)
    for account, user in ((TEAM, "team"), (root, "root")):
        with pytest.raises(StartRefused, match=r"container\.user cannot apply"):
            arguments(account=account, user=user, container={"user": "0"})


@pytest.mark.skipif(os.geteuid() != 0, reason="the check of a host path switches users")
@pytest.mark.parametrize("reach", [{"network": "host"}, {"container": {"volumes": ("/usr:/v",)}}])
def test_job_user_replaces_the_user_of_the_image_only_if_the_host_is_in_reach(arguments, reach):
    assert user_options(arguments()) == {"--cap-drop=MKNOD"}
    assert "--user=app" in arguments(container={"user": "app"})
    assert user_options(arguments(**reach)) == {"--user=1000:1001", "--cap-drop=ALL"}
    chosen = reach | {"container": reach.get("container", {}) | {"user": "app"}}
    with pytest.raises(StartRefused, match="a host path or the host network runs as team"):
        arguments(**chosen)


@pytest.mark.skipif(os.geteuid() != 0, reason="the check of a host path switches users")
@pytest.mark.parametrize("runtime", ["podman", "docker"])
@pytest.mark.parametrize("network", ["none", "host"])
@pytest.mark.parametrize("container", [{}, {"user": "app"}, {"volumes": ("/usr:/v",)}])
def test_jobs_of_the_helper_user_get_the_options_of_an_unprivileged_daemon(
    arguments, runtime, network, container
):
    arguments = partial(arguments, runtime, network=network, container=container)
    own = arguments(TEAM._replace(is_other=False))
    assert user_options(arguments(TEAM, helper=TEAM)) == user_options(own)


def test_unprivileged_daemon_owns_the_files_in_host_paths(arguments, tmp_path, monkeypatch):
    daemon = TEAM._replace(uid=os.geteuid() or 1000, groups=(), is_other=False)
    arguments = partial(arguments, container={"volumes": ("/usr:/v",)})
    assert user_options(arguments("podman", daemon)) == {"--user=0:0"}
    limited = {f"--user={daemon.uid}:1001", "--cap-drop=ALL"}
    assert user_options(arguments("docker", daemon)) == limited
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as rootless:
        rootless.bind("socket")
    os.chown("socket", daemon.uid, -1)
    cli = {"DOCKER_HOST": f"unix://{tmp_path}/socket"}
    assert "--user=0:0" in arguments("docker", daemon, cli=cli)


@pytest.mark.parametrize(
    ("ignored", "limit"),
    [
        ({"Memory": 0}, "memory_bytes"),
        ({"MemorySwap": -1}, "memory_bytes"),
        ({"Cgroups": "disabled"}, "memory_bytes"),
        ({"PidsLimit": None}, "processes"),
        ({"CpuQuota": 0}, "cpu_percent"),
    ],
)
def test_ignored_limit_is_refused(arguments, monkeypatch, ignored, limit):
    monkeypatch.setattr(container_limits, "_has_swap", lambda: True)
    wanted = arguments(memory_bytes=2**25, processes=9, cpu_percent=50)
    applied = {"Memory": 2**25, "MemorySwap": 2**25, "PidsLimit": 10, "CpuQuota": 50_000}
    check_limits(wanted, applied)
    with pytest.raises(StartRefused, match=f"cannot enforce limits.{limit}"):
        check_limits(wanted, applied | ignored)


@pytest.mark.parametrize(
    "variables",
    [{"A": "\udcff"}, {"A": "\0"}, {"A": "x" * 2**17}, {"A*": ""}, {"LD_PRELOAD": "a\nb"}],
)
def test_variable_without_a_safe_route_is_refused(variables):
    with pytest.raises(StartRefused):
        pass_variables(variables, ())


def read_piped(shell, stdin):
    command = [shell, "-c", f"{READ_PIPED} && exec printenv A"]
    return subprocess.run(command, input=stdin, capture_output=True, check=False)


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("shell", ["sh", "bash"])
@given(value=st.text(st.characters(codec="utf-8", min_codepoint=1)))
@example(value=" '\"$(id)`id`\\\n\r\x01\x7f\x81\x88\\\n\n")
def test_piped_value_arrives_unchanged(shell, value):
    stdin = pass_variables({"A": value}, ["A"]).stdin
    assert read_piped(shell, stdin).stdout == f"{value}\n".encode()


def test_command_does_not_run_with_incomplete_variables():
    done = read_piped("sh", pass_variables({"A": "1"}, ["A"]).stdin[:-1])
    assert (done.returncode, done.stdout) == (1, b"")
