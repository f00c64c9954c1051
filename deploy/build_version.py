"""The version of a build. As a script, prints it; `--stamp` stores it for an editable install.

| `__version__` and source              | Version of the build                           |
|---------------------------------------|------------------------------------------------|
| `1.2.0.dev0`, any clone or an archive | `1.2.0.dev20261229115731+g2b0887eb`            |
| `1.2.0.dev0`, a modified clone        | `1.2.0.dev20261229115731+g2b0887eb.c1f0e2d3c`  |
| `1.2.0`                               | `1.2.0`; if modified, `1.2.0+g2b0887eb.c1f0e2d3c` |
| an sdist                              | that of the source that it was built from      |

The parts are the commit time in UTC, the commit hash, and a digest of the modified source.
`CRONCORD_BUILD_VERSION` in the environment overrides all of these.
"""

import argparse
import hashlib
import os
import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

INIT = Path("croncord", "__init__.py")
STAMP = Path("croncord", "editable-version.txt")
VERSION_LINE = re.compile(r'(?<=^__version__ = ")[^"]+', re.MULTILINE)
BUILD_INPUTS = (
    "croncord",
    "docs",
    "deploy/packages",
    "CHANGELOG.md",
    "constraints.txt",
    "pyproject.toml",
    "setup.py",
)


class UnknownCommitError(Exception):
    """The source does not say which commit it is, so a build could not be ordered among others."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"Cannot determine the version of this CronCord source: {reason}. Build from a git "
            "clone, a `git archive` or an sdist, or set CRONCORD_BUILD_VERSION to the output of "
            "`python3 deploy/build_version.py` in the original checkout."
        )


def build_version(root: Path) -> str:
    """Return the version of a build of the source in `root`, or raise `UnknownCommitError`."""
    if override := os.environ.get("CRONCORD_BUILD_VERSION"):
        return override
    declared = declared_version(root)
    is_development = declared.endswith(".dev0")
    # Only `.git` in the root counts: an archive may be unpacked inside another repository.
    is_clone = (root / ".git").exists()
    if (root / "PKG-INFO").exists() or not (is_development or is_clone):
        return declared
    line = (
        _git(root, "rev-list", "-1", "--timestamp", "HEAD", "--") if is_clone else _archived(root)
    )
    seconds, commit = line.split()
    digest = _digest_if_modified(root) if is_clone else ""
    if not is_development:
        return f"{declared}+g{commit[:8]}{digest}" if digest else declared
    time = datetime.fromtimestamp(int(seconds), UTC)
    return f"{declared.removesuffix('0')}{time:%Y%m%d%H%M%S}+g{commit[:8]}{digest}"


def declared_version(root: Path) -> str:
    """Return `__version__` as the source declares it."""
    found = VERSION_LINE.search((root / INIT).read_text())
    assert found, f"{INIT} has no __version__"
    return found.group()


def editable_version(root: Path) -> str:
    """Return the version of an editable install, which is never upgraded and so needs no commit."""
    try:
        return build_version(root)
    except UnknownCommitError as error:
        sys.stderr.write(f"warning: {error}\n")
        return declared_version(root)


def write_stamp(root: Path, version: str) -> None:
    """Store the version of an editable install; atomically, because a node may be starting."""
    partial = root / f"{STAMP}.{os.getpid()}"
    partial.write_text(f"{version}\n")
    partial.chmod(0o644)
    partial.replace(root / STAMP)


def _archived(root: Path) -> str:
    path = root / ".git_archival.txt"
    text = path.read_text() if path.exists() else ""
    if not re.fullmatch(r"\d+ [0-9a-f]+\s*", text):
        raise UnknownCommitError("it is a copy without .git")
    return text


def _digest_if_modified(root: Path) -> str:
    if not _git(root, "status", "--porcelain", "--untracked-files=all", "--", *BUILD_INPUTS):
        return ""
    names = _git(root, "ls-files", "-z", "-co", "--exclude-standard", "--", *BUILD_INPUTS)
    digest = hashlib.sha256()
    for name in sorted(set(names.split("\0"))):
        if (root / name).is_file():
            content = (root / name).read_bytes()
            digest.update(f"{name}\0{len(content)}\0".encode() + content)
    return f".c{digest.hexdigest()[:8]}"


def _git(root: Path, *arguments: str) -> str:
    # With --git-dir, git also reads a clone of another user, as `sudo pip install .` requires.
    place = [f"--git-dir={root / '.git'}", f"--work-tree={root}"]
    command = ["git", "--no-optional-locks", *place, *arguments]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, check=True, text=True)  # noqa: S603
    except FileNotFoundError as error:
        raise UnknownCommitError("git is not installed") from error
    except subprocess.CalledProcessError as error:
        raise UnknownCommitError(f"git failed with {error.stderr.strip()!r}") from error
    return done.stdout


def main() -> None:
    """Print or store the version of this source."""
    parser = argparse.ArgumentParser(description="Print the version of a build of this source.")
    parser.add_argument("--stamp", action="store_true", help="store it for an editable install")
    root = Path(__file__).resolve().parents[1]
    if parser.parse_args().stamp:
        write_stamp(root, editable_version(root))
        return
    try:
        print(build_version(root))  # noqa: T201
    except UnknownCommitError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
