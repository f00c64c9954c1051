"""A copy of the Python shim's code, from which all zygotes and shims of one daemon load it.

The daemon makes the copy when it starts. A zygote that starts later therefore runs the daemon's
release, even if the installation was upgraded or removed meanwhile.
"""

import contextlib
import importlib.util
import marshal
import os
import pkgutil
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import IO, Final

from croncord.node import shim
from croncord.node.process.forker import Forker
from croncord.storage.memory_file import create_memory_file

BASE_PYTHON: Final[str] = getattr(sys, "_base_executable", sys.executable)
"""Not a virtual environment's interpreter, which an upgrade may remove."""

_IMPORTED: Final = (
    *("croncord", "croncord.node", shim.__name__),
    *("croncord.protocol", "croncord.protocol.log_frames"),
    *("croncord.text", "croncord.text.cuts", "croncord.text.script_outputs"),
    *("croncord.text.credentials", "croncord.text.credential_masking"),
)


def copy_code(directory: Path | None, more_modules: Iterable[str] = ()) -> IO[bytes]:
    """Return an anonymous zip file of the shim's modules that Python can run. Raises OSError."""
    own = (it.name for it in pkgutil.iter_modules(shim.__path__, f"{shim.__name__}."))
    names = (*_IMPORTED, *own, *more_modules)
    try:
        return _filled(tempfile.TemporaryFile(dir=directory), names)
    except OSError:  # a node also runs jobs with a full disk
        return _filled(os.fdopen(create_memory_file("croncord-shim"), "w+b"), names)


def python_forker(
    code: IO[bytes], program: str, environment: Mapping[str, str] | None = None
) -> Forker:
    """Return the forker of a zygote that runs `program`, which imports from `code`."""
    # A virtual environment that was made with copies may name a base that does not exist.
    python = BASE_PYTHON if os.access(BASE_PYTHON, os.X_OK) else sys.executable
    start = f"import sys; sys.path.append({_path_of(code)!r}); {program}"
    command = [python, "-I", "-S", "-X", "utf8", "-c", start]
    return Forker(command, [code.fileno()], environment=environment)


def _path_of(file: IO[bytes]) -> str:
    return f"/proc/self/fd/{file.fileno()}"


def _filled(file: IO[bytes], names: Iterable[str]) -> IO[bytes]:
    with contextlib.ExitStack() as on_failure:
        on_failure.enter_context(file)
        _write_archive(file, names)
        # Some file systems reject this path for an anonymous file.
        os.close(os.open(_path_of(file), os.O_RDONLY))
        on_failure.pop_all()
    return file


def _write_archive(file: IO[bytes], names: Iterable[str]) -> None:
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("__main__.py", "from croncord.node.shim.takeover import main\nmain()\n")
        for name in names:
            module = importlib.util.find_spec(name)
            assert module is not None
            path = name.replace(".", "/") + (
                "/__init__" if module.submodule_search_locations else ""
            )
            code = module.loader.get_code(name)  # type: ignore[union-attr]
            # The .pyc format; the zeros mean that there is no source to compare with.
            content = importlib.util.MAGIC_NUMBER + bytes(12) + marshal.dumps(code)
            archive.writestr(f"{path}.pyc", content)
    file.flush()
