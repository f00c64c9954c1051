"""The job files of a git repository, as a sync and `job plan --source` read them."""

import posixpath
import re
from collections.abc import Callable, Collection
from typing import Final

from croncord.errors import TooLarge
from croncord.jobfiles.formats import format_of
from croncord.jobfiles.reader import FileError, JobFiles, file_error, read_files
from croncord.operations.job_plans import PlanError

SIZE_MAX: Final = 64 * 2**20
FILE_BYTES_MAX: Final = 16 * 2**20

_ABSOLUTE: Final = re.compile(r"/|[A-Za-z]:/")


def read_tree(
    paths: Collection[str],
    read: Callable[[str], bytes],
    *,
    path: str = "",
    links: Collection[str] = (),
) -> JobFiles:
    """Read the job file `path`, or the job files in that directory and its subdirectories.

    `paths` are all files of the repository, relative to its root, and `links` are its symbolic
    links and submodules. `read` may raise FileError or TooLarge to reject one file.
    """
    path = posixpath.normpath(path.strip("/"))
    tree = _Tree({*paths, *links}, set(links), read)
    if path != "." and not any(f"{it}/".startswith(f"{path}/") for it in tree.paths):
        is_in_link = any(path.startswith(f"{it}/") for it in links)
        return JobFiles(errors=[file_error(path, tree.missing(path))], has_path=is_in_link)
    files = job_files_in(tree.paths, path, tree.links)
    return read_files(files, tree.read, _script_path, size_max=SIZE_MAX)


def no_jobs_error(path: str) -> PlanError:
    hint = "Check the source's path and branch, or delete the source."
    return file_error(path or ".", FileError("contains no job", hint=hint))


def job_files_in(paths: Collection[str], path: str, links: Collection[str] = ()) -> list[str]:
    """Select the job files at `path` that are not hidden, and the links, which could hide some."""
    if path in paths:
        return [path]
    prefix = "" if path == "." else f"{path}/"
    visible = (it for it in paths if it.startswith(prefix) and "/." not in f"/{it[len(prefix) :]}")
    return sorted(it for it in visible if format_of(it) or it in links)


class _Tree:
    def __init__(self, paths: set[str], links: set[str], read: Callable[[str], bytes]) -> None:
        self.paths, self.links, self._read = paths, links, read
        self._by_lowercase = {it.lower(): it for it in paths}

    def read(self, path: str) -> bytes:
        if path in self.links or path not in self.paths:
            raise self.missing(path)
        try:
            return self._read(path)
        except TooLarge as error:
            raise FileError(f"cannot be read: {error.message}", hint=error.hint) from None

    def missing(self, path: str) -> FileError:
        link = path
        while link and link not in self.links:
            link = posixpath.dirname(link)
        if link:
            what = "is" if link == path else f"is in {link},"
            return FileError(
                f"{what} a symbolic link or a submodule, which sources do not follow",
                hint="Put the files themselves into the repository.",
            )
        other = self._by_lowercase.get(path.lower())
        hint = (
            f"Paths are case-sensitive; the repository has {other}."
            if other
            else "Check the path, and that the files are committed."
        )
        return FileError("does not exist in the repository", hint=hint)


def _script_path(file: str, script_file: str) -> str:
    relative = script_file.replace("\\", "/")
    path = posixpath.normpath(posixpath.join(posixpath.dirname(file), relative))
    if _ABSOLUTE.match(relative) or path.partition("/")[0] == "..":
        hint = "Commit the script, and give its path relative to the job file."
        raise FileError("is outside the repository", hint=hint)
    return path
