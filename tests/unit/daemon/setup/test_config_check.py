"""`croncord serve --check-config`: what a start would stumble over is told, and nothing is left behind."""

import json
import logging
import socket
import tempfile
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from croncord.__main__ import main
from croncord.daemon import serve
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.data_dir import DataDir
from croncord.daemon.setup.ownership import acting_as
from tests.support.backend.peer_server import free_port
from tests.support.backend.services import fast_directory
from tests.support.certificates import NOW, expired, write_files
from tests.support.system.system_service import SERVICE_USER, install_service, needs_root
from tests.support.system.unix_users import use_default_users


@pytest.fixture
def settings(tmp_path):
    """A file of settings, and beside it every file that they name."""
    write_files(tmp_path / "tls")
    write_files(tmp_path / "other")
    write_files(tmp_path / "old", at=expired(), days=30)
    for name in ("secret", "token"):
        (tmp_path / name).touch(mode=0o600)
        (tmp_path / name).write_text("sixteen characters and more")
    path = tmp_path / "croncord.toml"
    path.write_text(
        f"""
        name = "n1"
        data_dir = "{tmp_path}/data"
        http = "127.0.0.1:{free_port()}"
        raft = "127.0.0.1:{free_port()}"
        secret_file = "{tmp_path}/secret"
        bootstrap_token_file = "{tmp_path}/token"
        tls_cert = "{tmp_path}/tls/cert.pem"
        tls_key = "{tmp_path}/tls/key.pem"
        tls_ca = "{tmp_path}/tls/ca.pem"
        """
    )
    return path


@pytest.fixture
def node_process(monkeypatch):
    """Keep `serve` from changing the log, the limits and the garbage collector of this process."""
    monkeypatch.setattr(logging, "basicConfig", lambda **_: None)
    for name in ("gc", "faulthandler", "raise_open_files"):
        monkeypatch.setattr(serve, name, Mock())
    monkeypatch.setattr(tempfile, "tempdir", tempfile.tempdir)


def check(settings, *options):
    return main(["serve", "--config", str(settings), "--check-config", *options])


def test_good_settings_start_nothing(settings, tmp_path, capsys):
    assert check(settings) == 0
    assert "can start" in capsys.readouterr().out
    assert not (tmp_path / "data").exists()


@pytest.mark.usefixtures("node_process")
@pytest.mark.parametrize("mode", [["--check-config"], []], ids=["check", "start"])
@pytest.mark.parametrize(
    ("options", "told"),
    [
        (["--max-runs", "-1"], "max_runs"),
        (["--secret-file", "nowhere"], "secret_file: "),
        (["--accept-secret-file", "nowhere"], "accept_secret_file: "),
        (["--bootstrap-token-file", "nowhere"], "bootstrap_token_file: "),
        (["--tls-key", "other/key.pem"], "tls_key"),
        (["--tls-cert", "old/cert.pem", "--tls-key", "old/key.pem"], "expired"),
        (["--name", "n2"], "n2"),
    ],
)
def test_what_would_prevent_a_start_is_reported(
    settings, tmp_path, monkeypatch, capfd, mode, options, told
):
    monkeypatch.chdir(tmp_path)
    assert main(["serve", "--config", str(settings), *mode, *options]) == 78
    assert told in capfd.readouterr().err


@pytest.mark.usefixtures("node_process")
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "a worker must join an existing cluster"),
        (["--join=http://127.0.0.1:1"], "without a join token"),
        (["--join=http://127.0.0.1:1", "--secret-file=/nowhere"], "secret_file: "),
        (["--join=http://127.0.0.1:1", "--join-token-file=/nowhere"], "join_token_file: "),
    ],
)
def test_a_worker_with_invalid_settings_exits_with_78(tmp_path, capfd, options, message):
    assert main(["serve", f"--data-dir={tmp_path}", "--role=worker", *options]) == 78
    assert message in capfd.readouterr().err


@pytest.mark.usefixtures("node_process")
def test_a_start_that_may_succeed_later_exits_with_75(settings, tmp_path, capfd):
    def start(*options):
        status = main(["serve", "--config", str(settings), *options])
        return status, capfd.readouterr().err

    early = write_files(tmp_path / "early", at=NOW + timedelta(days=2))
    outcomes = {
        "is not valid until": start(f"--tls-cert={early.cert}", f"--tls-key={early.key}"),
        "Cannot assign requested address": start("--raft=192.0.2.1:8471"),
    }
    with socket.create_server(("127.0.0.1", 0)) as other:
        outcomes["Address already in use"] = start(f"--http=127.0.0.1:{other.getsockname()[1]}")
    with prepare_data_dir(tmp_path / "data"):
        outcomes["is in use by another running node"] = start()
    for message, (status, output) in outcomes.items():
        assert (status, message in output) == (75, True), output


@pytest.fixture
def service_dir(monkeypatch):
    use_default_users(monkeypatch)
    with fast_directory() as directory:
        yield install_service(directory, monkeypatch)


def serve_in(data_dir, *options):
    ports = [f"--{name}=127.0.0.1:{free_port()}" for name in ("http", "raft")]
    return main(["serve", f"--data-dir={data_dir}", *ports, *options])


@needs_root
@pytest.mark.usefixtures("node_process")
@pytest.mark.parametrize("name", ["raft", "ledger/data.mdb", "cluster.json", "lock"])
def test_a_file_of_root_is_named_with_the_chown_command(service_dir, capfd, name):
    with acting_as(SERVICE_USER):
        (service_dir / "ledger").mkdir()
    (service_dir / "lost+found").mkdir(mode=0o700)
    assert serve_in(service_dir, "--check-config") == 0
    if name == "raft":
        (service_dir / name).mkdir()
    else:
        (service_dir / name).write_text("{}")
    (service_dir / name).chmod(0o700)
    assert serve_in(service_dir, "--check-config") == 78
    with acting_as(SERVICE_USER):
        assert serve_in(service_dir, "--check-config") == 78
        assert serve_in(service_dir) == 78
    output = capfd.readouterr().err
    assert output.count(f"{service_dir / name} belongs to root, but the node runs as nobody") == 3
    assert output.count(f"chown -R nobody: {service_dir}\n") == 3


@needs_root
def test_root_checks_a_secret_file_as_the_user_of_the_service(service_dir, capfd):
    secret = service_dir.with_name("secret")
    secret.touch(mode=0o600)
    secret.write_text("sixteen characters and more")
    assert serve_in(service_dir, "--check-config", f"--secret-file={secret}") == 78
    assert f"chown nobody {secret}\n" in capfd.readouterr().err


@needs_root
def test_a_service_that_runs_as_root_may_use_the_directory_of_the_package(monkeypatch):
    with fast_directory() as directory:
        data_dir = install_service(directory, monkeypatch, user="root")
        (data_dir / "raft").mkdir(mode=0o700)
        (data_dir / "address").touch(mode=0o600)
        assert serve_in(data_dir, "--check-config") == 0


@needs_root
@pytest.mark.parametrize("setting", ["job-user", "helper-user"])
def test_a_missing_user_is_reported_and_not_created(settings, tmp_path, capsys, setting):
    assert check(settings, f"--{setting}", "no-such-user") == 78
    assert "the user no-such-user does not exist" in capsys.readouterr().err
    assert check(settings, f"--{setting}", "nobody") == 0
    assert not (tmp_path / "data").exists()


@needs_root
def test_a_unit_of_another_user_cannot_have_a_job_user(service_dir, capfd):
    assert serve_in(service_dir, "--check-config", "--job-user=daemon") == 78
    assert "runs as nobody and cannot switch users" in capfd.readouterr().err


def test_all_reasons_are_reported_at_once_also_as_json(settings, capsys):
    assert check(settings, "--secret-file", "/nowhere", "--tls-key", "/nowhere", "--json") == 78
    told = json.loads(capsys.readouterr().out)
    assert told["can_start"] is False
    assert [each["message"].split(":")[0] for each in told["errors"]] == ["secret_file", "tls_key"]
    assert check(settings, "--json") == 0
    assert json.loads(capsys.readouterr().out) == {"can_start": True, "errors": []}


def test_a_certificate_is_checked_before_its_ca_is_known(tmp_path, capsys):
    write_files(tmp_path / "tls", "w1", hosts=())
    words = [f"--data-dir={tmp_path}/data", "--join=http://127.0.0.1:1", "--role=worker"]
    words += [f"--tls-{name}={tmp_path}/tls/{name}.pem" for name in ("cert", "key")]
    assert main(["serve", "--check-config", "--name=w1", *words]) == 0
    assert main(["serve", "--check-config", "--name=w2", *words]) == 78
    (tmp_path / "tls/cert.pem").unlink()
    assert main(["serve", "--check-config", "--name=w1", *words]) == 78
    told = capsys.readouterr().err
    assert "this node is named 'w2'" in told
    assert "cert.pem: No such file" in told


@pytest.mark.parametrize("setting", ["http", "raft"])
def test_a_port_that_another_program_has_is_reported(settings, capsys, setting):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        assert check(settings, f"--{setting}", address) == 78
    assert f"{setting}: cannot listen on {address}" in capsys.readouterr().err


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])  # noqa: S104
def test_a_port_that_the_node_itself_has_is_free_after_its_stop(settings, tmp_path, host):
    (tmp_path / "data").mkdir()
    with (tmp_path / "data" / "lock").open("w"), socket.create_server(("127.0.0.1", 0)) as own:
        assert check(settings, "--http", f"{host}:{own.getsockname()[1]}") == 0


def test_a_data_directory_that_cannot_be_one_is_reported(settings, tmp_path, capsys):
    (tmp_path / "file").touch()
    assert check(settings, "--data-dir", str(tmp_path / "file" / "data")) == 78
    assert (
        f"data_dir: {tmp_path}/file/data: {tmp_path}/file is not a directory"
        in capsys.readouterr().err
    )


def test_a_removed_node_is_reported_before_its_restart(settings, tmp_path, capsys):
    (tmp_path / "data").mkdir()
    DataDir(tmp_path / "data").leave(name="n1", at=datetime(2026, 11, 24, tzinfo=UTC))
    assert check(settings) == 78
    assert "n1 was removed from its cluster" in capsys.readouterr().err
