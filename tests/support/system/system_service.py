"""A host on which the package is installed, as far as commands that root runs can tell."""

import os
import pwd

import pytest

from croncord.daemon.setup import stopped_node

SERVICE_USER = pwd.getpwnam("nobody")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


def install_service(directory, monkeypatch, user="nobody"):
    """Have systemctl report a service that runs as `user`; returns its empty data directory.

    That directory belongs to nobody, as a package of 0.7.0 leaves it.
    """
    directory.chmod(0o755)
    programs, data_dir = directory / "bin", directory / "data"
    programs.mkdir()
    (programs / "systemctl").write_text(f"#!/bin/sh\necho LoadState=loaded; echo User={user}\n")
    (programs / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(programs), prepend=":")
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    (directory / "croncord.toml").write_text(f'data_dir = "{data_dir}"\n')
    monkeypatch.setattr(stopped_node, "SERVICE_CONFIG", directory / "croncord.toml")
    data_dir.mkdir(mode=0o700)
    os.chown(data_dir, SERVICE_USER.pw_uid, SERVICE_USER.pw_gid)
    return data_dir


def owners(directory):
    """Return the user IDs of a directory and everything in it."""
    return {path.lstat().st_uid for path in (directory, *directory.rglob("*"))}
