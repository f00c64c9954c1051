"""Anonymous files in memory.

Python has no `os.memfd_create` if it was built for an old C library, as conda-forge's is, so this
module calls the C library of the host. Imported by the container shim: standard library only.
"""

import ctypes
import errno
import os
from typing import Final

_MFD_CLOEXEC: Final = 1
_SYS_MEMFD_CREATE: Final = {"x86_64": 319, "aarch64": 279}
_libc = ctypes.CDLL(None, use_errno=True)


def create_memory_file(name: str) -> int:
    """Return the descriptor of a new file, which is closed on exec. Raises OSError."""
    if hasattr(_libc, "memfd_create"):
        descriptor = _libc.memfd_create(name.encode(), _MFD_CLOEXEC)
    elif number := _SYS_MEMFD_CREATE.get(os.uname().machine):  # glibc before 2.27
        descriptor = _libc.syscall(number, name.encode(), _MFD_CLOEXEC)
    else:
        raise OSError(errno.ENOSYS, "the C library has no memfd_create; use glibc 2.27 or newer")
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return int(descriptor)
