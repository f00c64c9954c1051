"""The job files of a git repository, as a sync and `job plan --source` read them."""

import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from croncord.errors import TooLarge
from croncord.jobfiles.exclusion import is_excluded, pattern_for
from croncord.jobfiles.formats import format_of
from croncord.jobfiles.reader import FileError, FileSummary, JobFiles, file_error, read_files
from croncord.operations.job_plans import PlanError

SIZE_MAX: Final = 64 * 2**20
FILE_BYTES_MAX: Final = 16 * 2**20

_STRAYS_NAMED: Final = 10
_LINKS_FOLLOWED: Final = 8
_ABSOLUTE: Final = re.compile(r"/|[A-Za-z]:/")


def read_tree(
    paths: Collection[str],
    read: Callable[[str], bytes],
    *,
    path: str = "",
    links: Collection[str] = (),
    link_target: Callable[[str], str | None] = lambda _link: None,
    exclude: Sequence[str] = (),
    source: str = "NAME",
    known: Mapping[str, FileSummary] | None = None,
) -> JobFiles:
    """Read the job file `path`, or the job files in that directory and its subdirectories.

    `paths` are all files of the repository, relative to its root, and `links` are its symbolic
    links and submodules. `link_target` returns None for a submodule. `read` may raise FileError or
    TooLarge to reject one file. `source` is a name for hints. For `known`, see `read_files`.
    """
    path = normalized(path)
    tree = _Tree({*paths, *links}, set(links), read, link_target)
    if not has_path(tree.paths, path):
        is_in_link = any(path.startswith(f"{it}/") for it in links)
        return JobFiles(errors=[file_error(path, tree.missing(path))], has_path=is_in_link)
    files = job_files_in(tree.paths, path, tree.links, exclude)
    files = [it for it in files if it == path or format_of(it) or tree.may_be_directory(it)]
    found = read_files(
        files, tree.read, _script_path, size_max=SIZE_MAX, skips_commented_out=True, known=known
    )
    if path not in files:
        _suggest_exclusion(found, source, exclude)
    return found


def normalized(path: str) -> str:
    return posixpath.normpath(path.strip("/"))


def has_path(paths: Collection[str], path: str) -> bool:
    return path == "." or any(f"{it}/".startswith(f"{path}/") for it in paths)


def _suggest_exclusion(found: JobFiles, source: str, exclude: Sequence[str]) -> None:
    strays = found.strays[:_STRAYS_NAMED]
    patterns = (*exclude, *map(pattern_for, strays))  # the command replaces the current ones
    options = " ".join(f"--exclude {shlex.quote(it)}" for it in patterns)
    hint = (
        "An admin can exclude files that are not job files: "
        f"`croncord source set {source} {options}`."
    )
    for index, error in enumerate(found.errors):
        if error.file in strays:
            found.errors[index] = replace(error, hint=f"{error.hint} {hint}".lstrip())


def no_jobs_error(path: str) -> PlanError:
    hint = "Check the source's path and branch, or delete the source."
    return file_error(path or ".", FileError("contains no job", hint=hint))


def job_files_in(
    paths: Collection[str], path: str, links: Collection[str] = (), exclude: Sequence[str] = ()
) -> list[str]:
    """Select the job files at `path` that are not hidden, and the links, which could hide some.

    Unless it is excluded, a link fails the commit if it has the suffix of a job file or leads to a
    directory of the repository.
    """
    if path in paths:
        return [path]
    prefix = "" if path == "." else f"{path}/"
    visible = (it for it in paths if it.startswith(prefix) and "/." not in f"/{it[len(prefix) :]}")
    found = (it for it in visible if format_of(it) or it in links)
    return sorted(it for it in found if not is_excluded(it, exclude))


class _Tree:
    def __init__(
        self,
        paths: set[str],
        links: set[str],
        read: Callable[[str], bytes],
        link_target: Callable[[str], str | None],
    ) -> None:
        self.paths = paths
        self.links = links
        self._read = read
        self._link_target = link_target
        self._by_lowercase = {it.lower(): it for it in paths}

    def read(self, path: str) -> bytes:
        if path in self.links or path not in self.paths:
            raise self.missing(path)
        try:
            return self._read(path)
        except TooLarge as error:
            raise FileError(f"cannot be read: {error.message}", hint=error.hint) from None

    def may_be_directory(self, link: str) -> bool:
        """Whether a link can lead to a directory of the repository, whose jobs it would hide."""
        path = link
        for _ in range(_LINKS_FOLLOWED):
            target = self._link_target(path)
            if target is None:
                return True
            path = posixpath.normpath(posixpath.join(posixpath.dirname(path), target))
            if path not in self.links:
                return path in self._directories or bool(self._link_around(path))
        return True

    @cached_property
    def _directories(self) -> set[str]:
        found = {"."}
        for path in self.paths:
            parent = posixpath.dirname(path)
            while parent and parent not in found:
                found.add(parent)
                parent = posixpath.dirname(parent)
        return found

    def _link_around(self, path: str) -> str:
        """Return the link that a path is or is in; empty if there is none."""
        while path.strip("/") and path not in self.links:
            path = posixpath.dirname(path)
        return path.strip("/")

    def missing(self, path: str) -> FileError:
        if link := self._link_around(path):
            what = "is" if link == path else f"is in {link},"
            return FileError(
                f"{what} a symbolic link or a submodule, which sources do not follow",
                hint="Put the files themselves into the repository.",
            )
        other = self._by_lowercase.get(path.lower())
        if other:
            hint = f"Paths are case-sensitive; the repository has {other}."
        else:
            hint = "Check the path, and that the files are committed."
        return FileError("does not exist in the repository", hint=hint)


def _script_path(file: str, script_file: str) -> str:
    relative = script_file.replace("\\", "/")
    path = posixpath.normpath(posixpath.join(posixpath.dirname(file), relative))
    if _ABSOLUTE.match(relative) or path.partition("/")[0] == "..":
        hint = "Commit the script, and give its path relative to the job file."
        raise FileError("is outside the repository", hint=hint)
    return path
