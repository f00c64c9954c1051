"""Record what a release keeps and promises: `.venv/bin/python -m tests.recording.record COMMIT LEVEL`.

LEVEL is the newest level of the replicated state that it knows. Adds the release to the list, if it is not
in it, and writes `tests/data/releases/COMMIT`; the README there says what the files are. The same command
records a listed release anew, unless its feature level is below `OLDEST_LEVEL`.
"""

import argparse
import lzma
import re
import subprocess
import tempfile
from pathlib import Path

from croncord.domain.feature_level import OLDEST_LEVEL
from tests.recording.node_of_release import record
from tests.support.releases import LIST, ROOT, Release, releases

HERE = Path(__file__).parent


def main() -> None:
    """Record the release of the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("level", type=int, nargs="?")
    args = parser.parse_args()
    release = _listed(args.commit, args.level) or parser.error("a new release needs its LEVEL")
    if release.level < OLDEST_LEVEL:
        parser.error(f"the scenes need feature level {OLDEST_LEVEL}; keep the recorded data")
    release.data.mkdir(parents=True, exist_ok=True)
    release.python(HERE / "journals_of_release.py", release.data, release.level)
    for path in release.data.glob("*.xz"):  # smaller, for the repository
        path.write_bytes(lzma.compress(lzma.decompress(path.read_bytes())))
    with tempfile.TemporaryDirectory() as work:
        record(release, Path(work), release.data)
    formats = release.python(HERE / "formats_of_release.py")
    (release.data / "formats.json.xz").write_bytes(lzma.compress(formats))
    for path in sorted(release.data.iterdir()):
        print(f"{path.stat().st_size:9,} {path.relative_to(ROOT)}")  # noqa: T201 - a tool


def _listed(commit: str, level: int | None) -> Release | None:
    """Return the release, put into the list if it is new."""
    command = ["git", "rev-parse", "--verify", f"{commit}^{{commit}}"]
    whole = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    known = next((each for each in releases() if each.commit == whole.strip()), None)
    if known is not None or level is None:
        return known
    fresh = Release(whole.strip(), "", level)
    told = (fresh.source / "croncord" / "__init__.py").read_text()
    version = re.search(r'__version__ = "(.+)"', told)
    with LIST.open("a") as file:
        file.write(
            f'\n[[release]]\ncommit = "{fresh.commit}"\n'
            f'version = "{version[1] if version else ""}"\nlevel = {level}\n'
        )
    return releases()[-1]


if __name__ == "__main__":
    main()
