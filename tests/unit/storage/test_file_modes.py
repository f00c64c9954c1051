"""Which owners and modes a secret file and the data directory may have."""

import os
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from croncord.config.settings import read_secret
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.errors import ConfigError
from croncord.storage.file_modes import chown_hint
from croncord.tls.node_certificate import NodeTls
from croncord.tls.node_files import Identity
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


@pytest.fixture
def owned_by(monkeypatch):
    """Report this owner for every file."""

    def report(uid):
        real = Path.stat

        def stat(path, **options):
            status = real(path, **options)
            return os.stat_result((*status[:4], uid, *status[5:]))

        monkeypatch.setattr(Path, "stat", stat)

    return report


@pytest.fixture
def read_only(monkeypatch):
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(f_flag=os.ST_RDONLY))


def test_a_secret_that_the_node_owns_must_not_be_group_readable(secret, owned_by, monkeypatch):
    secret.chmod(0o640)
    owned_by(999)
    monkeypatch.setattr(os, "geteuid", lambda: 999)
    with pytest.raises(ConfigError, match="mode 640"):
        read_secret(secret)


def test_a_root_node_reads_a_secret_that_root_shares_with_its_group(
    secret, run_as, owned_by, monkeypatch
):
    secret.chmod(0o440)
    link = secret.with_name("link")
    link.symlink_to(secret)
    owned_by(0)
    run_as(secret, is_in_group=True)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert read_secret(link) == b"x" * 32
    monkeypatch.setattr(os, "getgroups", list)
    with pytest.raises(ConfigError, match="mode 440"):
        read_secret(link)


@pytest.mark.usefixtures("read_only")
def test_hints_for_a_read_only_mount_name_the_volume_settings(secret, run_as, monkeypatch):
    secret.chmod(0o644)
    run_as(secret, is_in_group=False)
    with pytest.raises(ConfigError, match="mode 644") as caught:
        read_secret(secret)
    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    for hint in (caught.value.hint, chown_hint(secret)):
        assert "defaultMode: 0440" in hint
        assert "chmod" not in hint
        assert "chown" not in hint


def test_the_access_that_fs_group_adds_at_each_mount_is_removed(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    modes = {"raft": 0o700, "runs": 0o711, "runs/own": 0o700, "runs/of-another-user": 0o711}
    for name, mode in modes.items():
        (tmp_path / name).mkdir()
        (tmp_path / name).chmod(mode | 0o2770)
    (tmp_path / "admin.token").touch()
    (tmp_path / "admin.token").chmod(0o660)
    tmp_path.chmod(0o2777)
    prepare_data_dir(tmp_path).close()
    modes |= {"admin.token": 0o600, ".": 0o2771}
    assert {name: (tmp_path / name).stat().st_mode & 0o7777 for name in modes} == modes
    assert not caplog.text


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
