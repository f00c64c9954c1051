"""The job files of a git working tree, as a source would read them after `git commit --all`."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from croncord.cli.jobs.files import read_file
from croncord.client.http import Transport
from croncord.errors import ConfigError, Forbidden, NotFound
from croncord.jobfiles.reader import JobFiles
from croncord.jobfiles.tree import FILE_BYTES_MAX, job_files_in, read_tree
from croncord.operations import Input, Operation, View

_LINK_MODES = ("120000", "160000")


class _SourceName(Input, frozen=True, kw_only=True):
    source: str


class _SourceFiles(View, frozen=True, kw_only=True):
    exclude: list[str]


_GET_SOURCE = Operation("GET /api/v1/sources/{source}", _SourceName, _SourceFiles, "Get a source")
"""The part of the sources feature's operation that a plan needs. The core cannot import that."""


async def excluded_patterns(client: Transport, source: str) -> list[str]:
    try:
        return (await client.call(_GET_SOURCE, _SourceName(source=source))).value.exclude
    except (Forbidden, NotFound):  # the plan reports the cause
        return []


class Checkout:
    """The repository that contains a path. Raises ConfigError if there is none."""

    def __init__(self, path: Path) -> None:
        path = path.absolute()
        start = next(it for it in (path, *path.parents) if it.is_dir() and not it.is_symlink())
        top = _git(start, "rev-parse", "--show-toplevel")
        self._root = Path(os.fsdecode(top).removesuffix("\n"))
        self.path = os.path.relpath(start.resolve() / path.relative_to(start), self._root)
        """Relative to the root of the repository."""
        self._in_lfs = set(self._list(":(attr:filter=lfs)"))

    def read(self, source: str, exclude: Sequence[str]) -> JobFiles:
        modes = {it.partition("\t")[2]: it.partition(" ")[0] for it in self._list("--stage")}
        paths = modes.keys() - self._list("--deleted")
        links = [it for it in paths if modes[it] in _LINK_MODES or (self._root / it).is_symlink()]
        return read_tree(
            paths,
            self._read_file,
            path=self.path,
            links=links,
            link_target=self._link_target,
            exclude=exclude,
            source=source,
        )

    def untracked_job_files(self, exclude: Sequence[str]) -> list[str]:
        return job_files_in(self._list("--others", "--exclude-standard"), self.path, (), exclude)

    def _link_target(self, path: str) -> str | None:
        file = self._root / path
        if file.is_symlink():
            return str(file.readlink())
        # Git for Windows checks a link out as a file with the target, and a submodule is a directory.
        return os.fsdecode(read_file(str(file))) if file.is_file() else None

    def _read_file(self, path: str) -> bytes:
        file = self._root / path
        if path in self._in_lfs or not file.exists():  # a sparse checkout omits files
            return _git(self._root, "cat-file", "blob", f":0:{path}")
        return read_file(str(file), at_most=FILE_BYTES_MAX)

    def _list(self, *arguments: str) -> list[str]:
        return os.fsdecode(_git(self._root, "ls-files", "-z", *arguments)).split("\0")[:-1]


def _git(directory: Path, *arguments: str) -> bytes:
    command = ("git", "-C", str(directory), *arguments)
    try:
        return subprocess.run(command, capture_output=True, check=True).stdout  # noqa: S603 - no shell
    except FileNotFoundError:
        raise ConfigError("--source needs the git program", hint="Install git.") from None
    except subprocess.CalledProcessError as error:
        cause = " ".join(error.stderr.decode(errors="replace").split())
        raise ConfigError(
            f"git cannot read {directory}: {cause}",
            hint="With --source, -f must be the source's path in a clone of its repository.",
        ) from None
