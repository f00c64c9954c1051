"""`cluster init` and `join` without a service: the configuration that they write, and their refusals."""

import json
import os
import tomllib
from argparse import Namespace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from croncord.__main__ import main
from croncord.daemon.auto_tls import AutoTls
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.setup import cluster_init
from croncord.daemon.setup.host import HostSetup
from croncord.daemon.setup.join import _joining_changes
from croncord.daemon.setup.ownership import acting_as
from croncord.errors import ConfigError, Unauthenticated
from croncord.node.vault import SecretVault
from croncord.protocol.join import JoinAnswer, JoinRequest, ca_fingerprint
from croncord.raft.invitation import Invitations, JoinCall, pinned_ca
from croncord.tls.authority import fingerprint
from croncord.tls.certificate import stored_certificates
from tests.support.backend.services import CLUSTER_SECRET, fast_directory
from tests.support.system.system_service import SERVICE_USER, needs_root, owners


@pytest.fixture
def tmp_path():
    """A directory that the node's user can enter, unlike pytest's."""
    with fast_directory() as path:
        path.chmod(0o755)
        yield path


@pytest.fixture
def init(tmp_path, monkeypatch, capsys):
    """Run `cluster init` on a host whose only address is 10.0.0.1, without a default route."""
    monkeypatch.setattr(cluster_init, "address_towards", lambda _url: "")
    monkeypatch.setattr(cluster_init, "own_addresses", lambda: ["10.0.0.1"])
    monkeypatch.setattr(cluster_init, "is_own", lambda host: host.startswith("10.0.0."))

    def run(*options, status=0):
        places = ["--config", tmp_path / "etc/croncord.toml", "--data-dir", tmp_path / "data"]
        words = ["cluster", "init", "--no-service", *places, *options]
        assert main([str(word) for word in words]) == status, capsys.readouterr()
        return capsys.readouterr()

    return run


def config_of(tmp_path):
    return tomllib.loads((tmp_path / "etc/croncord.toml").read_text())


def mark_as_started(tmp_path):
    (tmp_path / "data/raft/journal").mkdir(parents=True)


def test_init_writes_addresses_tls_and_a_secret_and_a_second_run_changes_nothing(tmp_path, init):
    first = json.loads(init("--json").out)
    assert (first["url"], first["started"]) == ("https://10.0.0.1:8470", False)
    assert config_of(tmp_path) == {
        "data_dir": str(tmp_path / "data"),
        "http": "10.0.0.1:8470",
        "raft": "10.0.0.1:8471",
        "tls_auto": True,
    }
    mark_as_started(tmp_path)
    files = [tmp_path / "etc/croncord.toml", tmp_path / "data/cluster.secret"]
    before = [(path.stat().st_ino, path.read_bytes()) for path in files]
    assert "was already set up" in init().out
    assert [(path.stat().st_ino, path.read_bytes()) for path in files] == before


def test_init_prints_the_fingerprint_of_the_certificate_that_the_service_has_issued(
    tmp_path, init, monkeypatch
):
    def start(host):
        host.service = Mock()
        vault = SecretVault(host.node_dir.secret())
        AutoTls(host.settings_with({}), host.node_dir, vault, datetime.now(UTC))
        return ""

    monkeypatch.setattr(HostSetup, "start", start)
    printed = init().out
    (issued,) = stored_certificates(tmp_path / "data/tls/node.pem")
    assert f"Certificate fingerprint (SHA-256): {fingerprint(issued)}" in printed
    assert "browser" not in printed


def test_init_keeps_comments_other_settings_and_ports_and_drops_old_join_settings(tmp_path, init):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/croncord.toml").write_text(
        '\ufeff# ours\r\nmax-runs = 3\r\nhttp = "0.0.0.0:9000"\r\njoin-token = "join_old"'
    )
    init()
    assert (tmp_path / "etc/croncord.toml").read_text().startswith("# ours")
    config = config_of(tmp_path)
    assert (config["max-runs"], config["http"]) == (3, "0.0.0.0:9000")
    assert config["advertise_http"] == "https://10.0.0.1:9000"
    assert "join-token" not in config


def test_a_dns_name_is_advertised_while_the_node_listens_on_all_addresses(tmp_path, init):
    init("--host", "localhost")
    config = config_of(tmp_path)
    assert (config["raft"], config["advertise_raft"]) == ("0.0.0.0:8471", "localhost:8471")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--host", "10.9.9.9"], "10.9.9.9 is not an address of this host, which has: 10.0.0.1"),
        (["--host", "::"], "is not an address of this host"),
        (["--tls-ca", "/missing"], "--tls-ca"),
        (["--data-dir", "/dev/null/x"], "/dev/null is not a directory"),
        (["--data-dir", "~no-such-user/x"], "unknown user"),
        (["--tls-host", "a b"], "neither a host name nor an address"),
        (["--tls-cert", "/missing", "--tls-key", "/missing", "--tls-ca", "/missing"], "/missing"),
    ],
)
def test_wrong_options_leave_no_configuration(tmp_path, init, options, message):
    assert message in init(*options, status=2).err
    assert not (tmp_path / "etc/croncord.toml").exists()


def test_a_host_with_several_ip_addresses_must_choose_one(init, monkeypatch):
    monkeypatch.setattr(cluster_init, "own_addresses", lambda: ["10.0.0.1", "10.0.0.2"])
    assert "10.0.0.1, 10.0.0.2" in init(status=2).err


def test_init_does_not_change_the_tls_or_the_secret_of_a_running_cluster(tmp_path, init):
    init("--no-tls")
    mark_as_started(tmp_path)
    assert "TLS is off" in init().out
    assert config_of(tmp_path).keys() & {"tls_auto", "no_tls"} == {"no_tls"}
    other = tmp_path / "other"
    other.write_text("another cluster secret")
    other.chmod(0o600)
    assert "contains a different one" in init("--secret-file", other, status=6).err
    with (tmp_path / "etc/croncord.toml").open("a") as config:
        config.write("tls_auto = true\n")
    assert "already runs with automatic TLS" in init("--no-tls", status=6).err


def test_init_refuses_on_a_host_that_has_joined(tmp_path, init):
    (tmp_path / "data").mkdir()
    record = ClusterRecord(cluster_id="c1", role="auto", urls=("https://10.0.0.2:8470",))
    DataDir(tmp_path / "data").store_cluster_record(record)
    assert "has already joined cluster c1" in init(status=6).err


def test_init_leaves_a_member_alone_that_was_started_with_options(tmp_path, init):
    mark_as_started(tmp_path)
    DataDir(tmp_path / "data").store_cluster_record(ClusterRecord(members={"n1": "10.0.0.2:8471"}))
    assert "settings that are not in" in init(status=6).err
    assert not (tmp_path / "etc").exists()


def test_another_data_directory_does_not_orphan_the_node(tmp_path, init):
    init()
    assert "belongs to the node whose" in init("--data-dir", tmp_path / "other", status=6).err


@pytest.mark.parametrize(
    ("url", "has_pin", "tls"),
    [
        ("http://10.0.0.2:8470", False, {"advertise_http": "http://n3:8470"}),
        ("https://10.0.0.2:8470", True, {"advertise_http": "https://n3:8470", "tls_auto": True}),
        (
            "https://10.0.0.2:8470",
            False,
            {"advertise_http": "https://n3:8470", "tls_cert": "c", "tls_key": "k"},
        ),
    ],
)
def test_joining_drops_the_settings_of_the_previous_cluster(tmp_path, url, has_pin, tls):
    mark_as_started(tmp_path)
    (tmp_path / "croncord.toml").write_text(
        'max_runs = 3\nrole = "worker"\nsecret_file = "s"\nadvertise_http = "https://n3:8470"\n'
        'tls_cert = "c"\ntls_key = "k"\ntls_ca = "a"\n'
    )
    options = Namespace(
        config=tmp_path / "croncord.toml", data_dir=tmp_path / "data", no_service=True, run_as=None
    )
    host = HostSetup(options)
    token = Invitations(CLUSTER_SECRET).make().token + f".{ca_fingerprint('CA')}" * has_pin
    merged = host.present | _joining_changes(host, [url], token)
    assert {key: it for key, it in merged.items() if it} == {"max_runs": 3, "join": [url], **tls}


@needs_root
@pytest.mark.parametrize(("was_used", "uid"), [(False, 0), (True, SERVICE_USER.pw_uid)])
def test_the_secret_and_certificate_are_roots_unless_another_user_has_run_the_node(
    tmp_path, init, was_used, uid
):
    (tmp_path / "data").mkdir(mode=0o700)
    os.chown(tmp_path / "data", SERVICE_USER.pw_uid, SERVICE_USER.pw_gid)
    if was_used:
        with acting_as(SERVICE_USER):
            (tmp_path / "data/lock").touch()
    tls = tmp_path / "made"
    main(["cluster", "init-tls", "--dir", str(tls), "--name", "n1", "--host", "10.0.0.1"])
    files = ["--tls-cert", tls / "n1/cert.pem", "--tls-key", tls / "n1/key.pem"]
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/key.pem").write_text("another key")
    init("--name", "n1", *files, "--tls-ca", tls / "ca.pem")
    assert (tmp_path / "etc/key.pem.old").read_text() == "another key"
    config = config_of(tmp_path)
    assert (config["tls_key"], "tls_auto" in config) == (str(tmp_path / "etc/key.pem"), False)
    key = (tmp_path / "etc/key.pem").stat()
    assert (key.st_uid, key.st_mode & 0o777) == (uid, 0o600)
    assert owners(tmp_path / "data") == {uid}


@pytest.mark.parametrize(
    ("words", "message", "status"),
    [
        ([], "expected the URL of a member", 2),
        (["join_secret"], "expected the URL of a member", 2),
        (["http://127.0.0.1:1"], "no join token was given", 2),
        (["http://127.0.0.1:1", "--token", "join_x"], "the join token is incomplete", 2),
        (["http://127.0.0.1:1", "--token", f"join_x.{'a' * 43}"], "Connection refused", 3),
    ],
)
def test_a_wrong_join_command_is_explained_and_writes_nothing(
    tmp_path, capsys, words, message, status
):
    places = ["--config", str(tmp_path / "croncord.toml"), "--data-dir", str(tmp_path / "data")]
    assert main(["join", *words, "--no-service", *places]) == status
    printed = capsys.readouterr().err
    assert message in printed
    assert "join_secret" not in printed
    assert not list(tmp_path.iterdir())


def test_a_setting_that_was_appended_twice_is_named(tmp_path, capsys):
    config = tmp_path / "croncord.toml"
    config.write_text('join = ["http://10.0.0.1:8470"]\njoin_token = "join_x"\n' * 2)
    assert main(["serve", "--config", str(config), "--check-config"]) == 78
    assert "the setting 'join' appears more than once" in capsys.readouterr().err


def answer_to(token_suffix, certificate_authority):
    """Join with a token that ends like this, at a host that knows the token and names that CA."""
    invitations = Invitations(CLUSTER_SECRET)
    made = invitations.make()
    request = JoinRequest(name="n2", http="", raft="")
    call = JoinCall(request, now_ms=0, token=made.token + token_suffix)
    answer = JoinAnswer(
        cluster_id="c1",
        role="auto",
        members={},
        urls=(),
        certificate_authority=certificate_authority,
    )
    return call.read(invitations.seal(invitations.open(call.body, lambda _id: made.key), answer))


@pytest.mark.parametrize("named", ["another CA", "our CA\nanother CA", ""])
def test_a_token_rejects_an_answer_with_a_ca_that_it_does_not_pin(named):
    pin = "." + ca_fingerprint("our CA\n")
    assert answer_to(pin, "our CA\r\n").cluster_id == "c1"
    with pytest.raises(Unauthenticated, match="not the one that the join token pins"):
        answer_to(pin, named)


@pytest.mark.parametrize("length", [0, 1, 42])
def test_a_token_that_was_cut_off_in_its_fingerprint_is_incomplete(length):
    token = Invitations(CLUSTER_SECRET).make().token
    with pytest.raises(ConfigError, match="incomplete"):
        pinned_ca(f"{token}.{ca_fingerprint('our CA')[:length]}")


@needs_root
def test_run_as_only_writes_settings_and_says_what_they_mean(tmp_path, init):
    assert "Jobs run as the user croncord. Other users are not allowed." in init().out
    result = json.loads(init("--run-as", "nobody", "--json").out)
    assert (result["user"], result["exposure"], owners(tmp_path / "data")) == ("nobody", None, {0})
    assert result["user_meaning"] in init().out
    assert "user nobody. Admins and grants may choose" in init("--run-as", "root").out
    config = config_of(tmp_path)
    assert (config["job_user"], config["allow_other_users"]) == ("nobody", True)


@needs_root
def test_the_group_of_a_former_package_loses_the_configuration_file(tmp_path, init):
    config = tmp_path / "etc/croncord.toml"
    config.parent.mkdir()
    config.touch(mode=0o644)
    os.chown(config, 0, SERVICE_USER.pw_gid)
    init()
    assert (config.stat().st_gid, config.stat().st_mode & 0o007) == (0, 0)


@needs_root
def test_an_ordinary_user_can_only_name_itself(tmp_path, init):
    os.chown(tmp_path, SERVICE_USER.pw_uid, SERVICE_USER.pw_gid)
    init("--run-as", "rot", status=2)  # imports what that user may be unable to read
    with acting_as(SERVICE_USER):
        assert "only root" in init("--run-as", "root", status=2).err
        assert "Start it as nobody" in init("--run-as", "nobody").out
    assert "job_user" not in config_of(tmp_path)
