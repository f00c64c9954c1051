"""A real file system that a test can fill."""

import contextlib
import errno
import subprocess

import pytest


@contextlib.contextmanager
def mounted(path, options="size=64m,nr_inodes=2000,mode=700"):
    path.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", path]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("needs root and permission to mount")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill(path):
    """Take all the space that is left."""
    with (path / "ballast").open("ab", buffering=0) as ballast:
        try:
            while True:
                ballast.write(b"x" * 4096)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
