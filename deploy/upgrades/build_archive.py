"""Build the converter's archive from the history: `python build_archive.py [FILE]`.

The result is the same on every machine. It is not compressed, because compressors differ.
"""

import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

COMMIT = "255342a4258415e26b6ecf5610931bbdcaa04e31"
ROOT = Path(__file__).resolve().parents[2]
MAIN = Path(__file__).with_name("archive_main.py")
ARCHIVE = ROOT / "croncord" / "upgrades" / "release_0_7.zip"
_LIST_MODULES = """
import runpy, sys
runpy.run_path(sys.argv[1])
for name, module in sys.modules.items():
    if name.partition(".")[0] == "croncord":
        print(module.__file__)
"""


def build(target: Path) -> None:
    """Write the modules of the release that `archive_main.py` imports, and that file."""
    with tempfile.TemporaryDirectory() as directory:
        tree = Path(directory).resolve()
        source = _output("git", "archive", COMMIT, "croncord", cwd=ROOT)
        _output("tar", "-x", cwd=tree, given=source)
        listed = _output(sys.executable, "-c", _LIST_MODULES, str(MAIN), cwd=tree)
        paths = [tree / it for it in listed.decode().splitlines()]
        files = {it.relative_to(tree).as_posix(): it.read_bytes() for it in paths}
    files["__main__.py"] = MAIN.read_bytes()
    with zipfile.ZipFile(target, "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name])


def _output(*command: str, cwd: Path, given: bytes = b"") -> bytes:
    done = subprocess.run(  # noqa: S603 - fixed commands
        command, cwd=cwd, input=given, stdout=subprocess.PIPE, check=True
    )
    return done.stdout


if __name__ == "__main__":
    build(Path(sys.argv[1]) if sys.argv[1:] else ARCHIVE)
