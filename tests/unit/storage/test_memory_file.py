"""Memory files do not depend on how Python or the C library was built."""

import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from croncord.storage import memory_file
from croncord.storage.memory_file import create_memory_file


@pytest.fixture(autouse=True, params=["function", "system call"])
def c_library(request, monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    if request.param == "system call":
        monkeypatch.setattr(
            memory_file, "_libc", SimpleNamespace(syscall=memory_file._libc.syscall)
        )


def test_the_file_is_in_memory_and_child_processes_do_not_inherit_it():
    with os.fdopen(create_memory_file("notes"), "w+b", buffering=0) as file:
        file.write(b"text")
        path = Path(f"/proc/self/fd/{file.fileno()}")
        assert (path.read_bytes(), str(path.readlink())) == (b"text", "/memfd:notes (deleted)")
        assert not os.get_inheritable(file.fileno())


def test_a_failure_has_its_error_number():
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        create_memory_file("x" * 1000)
