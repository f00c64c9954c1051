"""Fetching one commit into a bare cache, and reading its files. There is no work tree."""

import asyncio
import re
import shutil
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from croncord.features.sources.commit_files import Commit, CommitFiles, DamagedObject, TreeEntry
from croncord.features.sources.git_errors import GitError, UnexplainedGitError
from croncord.features.sources.git_processes import CommandFailed, GitProcesses
from croncord.features.sources.git_remote import Remote, checked_commit, checked_remote
from croncord.features.sources.git_transport import GitTransport
from croncord.jobfiles.tree import FILE_BYTES_MAX

__all__ = ["Commit", "CommitFiles", "GitCache", "GitError", "Limits", "Remote"]

_REF: Final = "refs/heads/fetched"
_GIT_VERSION_MIN: Final = (2, 32)
_SUBJECT_CHARACTERS: Final = 200
_LAST_TIMESTAMP: Final = 2**33
_TREE_ENTRY: Final = re.compile(rb"(\d+) \w+ (\w+) +(\S+)\t([^\0]+)\0")
_SMALLER_REPOSITORY: Final = "Move the job files to a smaller repository or branch."


@dataclass(frozen=True, kw_only=True)
class Limits:
    seconds: float = 120
    download_bytes: int = 256 * 2**20
    files: int = 100_000
    file_bytes: int = FILE_BYTES_MAX
    cached_downloads: int = 20
    """A source's cache is emptied after this many downloads."""


LIMITS: Final = Limits()


class GitCache:
    """One shallow bare repository for each source, in a directory that may be deleted at any time."""

    def __init__(
        self, directory: Path, limits: Limits = LIMITS, reader: Sequence[int] = ()
    ) -> None:
        self._reader = reader
        self._directory = directory.absolute()
        self._limits = limits
        self._locks: defaultdict[Path, asyncio.Lock] = defaultdict(asyncio.Lock)

    @asynccontextmanager
    async def fetch(
        self, source: str, remote: Remote, commit: str = ""
    ) -> AsyncIterator[CommitFiles]:
        """Fetch the head of the branch, or `commit`. The files are readable inside the block.

        `commit` need not be on the branch, so it may be unreviewed: accept it only from an admin.
        Raises GitError, or Invalid if `checked_remote` or `checked_commit` does.
        """
        remote, commit = checked_remote(remote), commit and checked_commit(commit)
        directory = self._directory / f"{source}.git"
        async with self._locks[directory], AsyncExitStack() as stack:
            was_cached = directory.exists()
            try:
                files = await stack.enter_async_context(self._attempt(directory, remote, commit))
            except UnexplainedGitError:
                if not was_cached:
                    raise
                files = await stack.enter_async_context(self._attempt(directory, remote, commit))
            yield files

    async def keep_only(self, sources: Collection[str]) -> None:
        """Delete the repositories of all other sources."""
        for directory in list(self._directory.glob("*.git")):
            if directory.stem not in sources and not self._locks[directory].locked():
                async with self._locks[directory]:
                    await _delete(directory)

    @asynccontextmanager
    async def _attempt(
        self, directory: Path, remote: Remote, commit: str
    ) -> AsyncIterator[CommitFiles]:
        cleanup = ExitStack()
        try:
            try:
                yield await self._open(directory, remote, commit, cleanup)
            except DamagedObject:
                raise _damaged_cache() from None
            finally:
                await asyncio.shield(asyncio.to_thread(cleanup.close))
        except UnexplainedGitError:
            await _delete(directory)
            raise

    async def _open(
        self, directory: Path, remote: Remote, commit: str, cleanup: ExitStack
    ) -> CommitFiles:
        limits = self._limits
        transport = GitTransport(remote, cleanup, self._reader)
        try:
            async with asyncio.timeout(limits.seconds):
                environment = transport.environment() | {"GIT_DIR": str(directory)}
                git = GitProcesses(environment, limits.download_bytes, cleanup)
                await self._prepare(directory, git)
                refspec = f"+{commit or 'refs/heads/' + remote.branch}:{_REF}"
                await git.run("fetch", "--quiet", "--depth=1", "--no-tags", "origin", refspec)
                found = _parse_commit(await git.run("log", "-1", "--format=%H %ct %s", _REF, "--"))
                listing = await git.run("ls-tree", "-r", "-l", "-z", _REF)
                pipes = git.start("cat-file", "--batch")
            entries = await asyncio.to_thread(_parse_listing, listing, limits)
            return CommitFiles(found, entries, pipes, limits.file_bytes)
        except CommandFailed as failure:
            if max(_download_sizes(directory), default=0) >= limits.download_bytes:
                await _delete(directory)
                message = f"the download is larger than {_mib(limits.download_bytes)}"
                raise GitError(message, _SMALLER_REPOSITORY) from None
            revision = f"commit {commit}" if commit else f"branch {remote.branch}"
            raise transport.error(str(failure), revision) from None
        except TimeoutError:
            raise GitError(
                f"fetching the repository took longer than {limits.seconds:g} s",
                "Check the git server, the firewall and the node's proxy settings (HTTPS_PROXY).",
            ) from None
        except OSError as error:
            raise UnexplainedGitError(
                f"cannot run git in {directory}: {error.strerror}",
                "Check the permissions of that directory, and the node's free disk space and memory.",
            ) from None

    async def _prepare(self, directory: Path, git: GitProcesses) -> None:
        """Start with an empty repository if there is none or if old commits take too much space."""
        sizes = await asyncio.to_thread(_download_sizes, directory)
        if len(sizes) >= self._limits.cached_downloads or sum(sizes) > self._limits.download_bytes:
            await _delete(directory)
        if not await asyncio.to_thread(directory.exists):
            _check_version(await git.run("version"))
            await asyncio.to_thread(directory.mkdir, mode=0o700, parents=True)
            await git.run("init", "--quiet", "--bare", "--template=", "--object-format=sha1")


def _check_version(output: bytes) -> None:
    if tuple(map(int, re.findall(rb"\d+", output)[:2])) < _GIT_VERSION_MIN:
        raise GitError(
            f"{output.decode(errors='replace').strip()} is too old",
            "Install git {}.{} or later on every member.".format(*_GIT_VERSION_MIN),
        )


def _download_sizes(directory: Path) -> list[int]:
    """Return the sizes of the complete and the interrupted downloads."""
    packs = directory / "objects" / "pack"
    return [it.stat().st_size for name in ("*.pack", "tmp_pack_*") for it in packs.glob(name)]


async def _delete(directory: Path) -> None:
    """Delete what can be deleted. If something remains, the next git command reports it."""
    await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)


def _parse_commit(line: bytes) -> Commit:
    commit, seconds, subject = line.decode(errors="replace").split(" ", 2)
    subject = "".join(it if it.isprintable() else " " for it in subject[:_SUBJECT_CHARACTERS])
    timestamp = min(int(seconds[:20]), _LAST_TIMESTAMP) if seconds.isdecimal() else 0
    return Commit(commit, subject.strip(), datetime.fromtimestamp(timestamp, UTC))


def _parse_listing(listing: bytes, limits: Limits) -> dict[str, TreeEntry]:
    if listing.count(b"\0") > limits.files:
        raise GitError(f"the commit has more than {limits.files:,} files", _SMALLER_REPOSITORY)
    entries = {}
    for match in _TREE_ENTRY.finditer(listing):
        mode, object_id, size, name = match.groups()
        if size == b"BAD":
            raise _damaged_cache()
        entry = TreeEntry(mode, object_id, 0 if size == b"-" else int(size))
        entries[name.decode(errors="backslashreplace")] = entry
    return entries


def _damaged_cache() -> GitError:
    return UnexplainedGitError(
        "the node's copy of the repository was damaged", "The next sync downloads it again."
    )


def _mib(size: int) -> str:
    return f"{size / 2**20:g} MiB"
