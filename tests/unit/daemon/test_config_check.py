"""`croncord serve --check-config`: what a start would stumble over is told, and nothing is left behind."""

import json
import socket
from datetime import UTC, datetime

import pytest
from certificates import expired, write_files
from peer_server import free_port

from croncord.__main__ import main
from croncord.daemon.data_dir import DataDir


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


def check(settings, *options):
    return main(["serve", "--config", str(settings), "--check-config", *options])


def test_good_settings_start_nothing(settings, tmp_path, capsys):
    assert check(settings) == 0
    assert "can start" in capsys.readouterr().out
    assert not (tmp_path / "data").exists()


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
def test_what_a_start_would_stumble_over_is_told(
    settings, tmp_path, monkeypatch, capsys, options, told
):
    monkeypatch.chdir(tmp_path)
    assert check(settings, *options) == 78
    assert told in capsys.readouterr().err


def test_every_reason_is_told_at_once_and_to_programs(settings, capsys):
    assert check(settings, "--secret-file", "/nowhere", "--tls-key", "/nowhere", "--json") == 78
    told = json.loads(capsys.readouterr().out)
    assert told["can_start"] is False
    assert [each["message"].split(":")[0] for each in told["errors"]] == ["secret_file", "tls_key"]
    assert check(settings, "--json") == 0
    assert json.loads(capsys.readouterr().out) == {"can_start": True, "errors": []}


def test_a_certificate_is_looked_at_before_its_authority_is_known(tmp_path, capsys):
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
def test_a_port_that_another_program_has_is_told(settings, capsys, setting):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        assert check(settings, f"--{setting}", address) == 78
    assert f"{setting}: cannot listen on {address}" in capsys.readouterr().err


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])  # noqa: S104
def test_a_port_that_the_node_itself_has_is_free_after_its_stop(settings, tmp_path, host):
    (tmp_path / "data").mkdir()
    with (tmp_path / "data" / "lock").open("w"), socket.create_server(("127.0.0.1", 0)) as own:
        assert check(settings, "--http", f"{host}:{own.getsockname()[1]}") == 0


def test_a_data_directory_that_cannot_be_one_is_told(settings, tmp_path, capsys):
    (tmp_path / "file").touch()
    assert check(settings, "--data-dir", str(tmp_path / "file" / "data")) == 78
    assert (
        f"data_dir: {tmp_path}/file/data: {tmp_path}/file is not a directory"
        in capsys.readouterr().err
    )


def test_a_removed_node_is_told_before_its_restart(settings, tmp_path, capsys):
    (tmp_path / "data").mkdir()
    DataDir(tmp_path / "data").leave(name="n1", at=datetime(2026, 11, 24, tzinfo=UTC))
    assert check(settings) == 78
    assert "n1 was removed from its cluster" in capsys.readouterr().err
