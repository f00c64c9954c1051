"""Which owners and modes a secret file and the data directory may have."""

import os
from datetime import UTC, datetime

import pytest

from croncord.config.settings import read_secret
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.errors import ConfigError
from croncord.tls.certificate import Identity
from croncord.tls.node_certificate import NodeTls
from tests.support.certificates import write_files


@pytest.fixture
def run_as(monkeypatch):
    """Make the process a user who does not own `path`, and who is or is not in its group."""

    def become(path, *, is_in_group):
        status = path.stat()
        monkeypatch.setattr(os, "geteuid", lambda: status.st_uid + 1)
        monkeypatch.setattr(os, "getegid", lambda: status.st_gid + 1)
        monkeypatch.setattr(os, "getgroups", lambda: [status.st_gid] if is_in_group else [])

    return become


@pytest.fixture
def secret(tmp_path):
    path = tmp_path / "secret"
    path.write_text("x" * 32)
    return path


@pytest.mark.parametrize("mode", [0o440, 0o640])
def test_a_secret_of_another_user_can_be_read_through_its_group(secret, run_as, mode):
    secret.chmod(mode)
    run_as(secret, is_in_group=True)
    assert read_secret(secret) == b"x" * 32


@pytest.mark.parametrize(
    ("mode", "is_in_group", "advice"),
    [(0o644, True, "640"), (0o660, True, "640"), (0o640, False, "600")],
)
def test_wider_access_to_a_secret_is_refused(secret, run_as, mode, is_in_group, advice):
    secret.chmod(mode)
    run_as(secret, is_in_group=is_in_group)
    with pytest.raises(ConfigError, match=f"mode {mode:o}") as caught:
        read_secret(secret)
    assert caught.value.hint == f"chmod {advice} {secret}"


def test_a_secret_that_the_node_owns_must_not_be_group_readable(secret):
    secret.chmod(0o640)
    with pytest.raises(ConfigError, match="mode 640"):
        read_secret(secret)


def test_a_tls_key_of_another_user_can_be_read_through_its_group(tmp_path, run_as):
    files = write_files(tmp_path)
    files.key.chmod(0o440)
    run_as(files.key, is_in_group=True)
    NodeTls(files, Identity(name="n1", host="127.0.0.1"), datetime.now(UTC))


@pytest.mark.parametrize(("mode", "is_reported"), [(0o770, False), (0o775, True)])
def test_a_data_directory_can_be_shared_through_its_group(
    tmp_path, run_as, caplog, mode, is_reported
):
    tmp_path.chmod(mode)
    run_as(tmp_path, is_in_group=True)
    prepare_data_dir(tmp_path).close()
    assert ("accessible to other users" in caplog.text) == is_reported
