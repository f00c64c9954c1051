"""Build a Debian or RPM package: `make deb`, `make rpm`.

The package contains a virtual environment, /usr/lib/croncord, built from a wheelhouse for the target system's
Python. Nothing has to be compiled on the target system. The SBOM is in the package and beside it.
"""

import argparse
import gzip
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from help_files import write_help_files
from sbom import sbom_of

from croncord.daemon.setup.service_unit import write_unit

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
HOME = Path("usr/lib/croncord")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
PACKERS = {"deb": ("dpkg-deb", "dpkg"), "rpm": ("rpmbuild", "rpm")}
"""The program that packs each kind, and the Debian package that has it."""
START = f"""#!/{HOME}/bin/python
import sys

from croncord.__main__ import main

sys.exit(main())
"""


def main() -> None:
    """Build the package into `dist`."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=PACKERS)
    parser.add_argument("--python", required=True, help="target Python version, such as 3.11")
    parser.add_argument(
        "--machine", required=True, choices=ARCHITECTURES, help="target architecture"
    )
    parser.add_argument(
        "--release", required=True, help="target distribution, such as deb12 or el9"
    )
    parser.add_argument("--wheelhouse", type=Path, default=ROOT / "wheelhouse")
    args = parser.parse_args()
    packer, provider = PACKERS[args.kind]
    if not shutil.which(packer):
        sys.exit(f"{packer} is missing. On Debian: sudo apt-get install {provider}")
    os.umask(0o022)  # the modes of the staged files are those in the package
    with tempfile.TemporaryDirectory() as temporary:
        tree = Path(temporary, "tree")
        install_program(tree / HOME, args.python, args.machine, args.wheelhouse)
        version = version_in(tree / HOME)
        site = next((tree / HOME).glob("lib/*/site-packages"))
        sbom = sbom_of(site, ROOT / "pyproject.toml", version)
        write(tree / HOME / "sbom.cdx.json", sbom)
        zsh = "vendor-completions" if args.kind == "deb" else "site-functions"
        add_system_files(tree, version, zsh_place=Path("usr/share/zsh", zsh))
        # `~` sorts before the release, as `.dev` does for Python.
        version = version.replace(".dev", "~dev")
        build = build_deb if args.kind == "deb" else build_rpm
        (ROOT / "dist").mkdir(exist_ok=True)
        package = build(tree, version, args.release, args.python, args.machine)
        write(Path(f"{package}.cdx.json"), sbom)
        print(package)  # noqa: T201


def install_program(home: Path, python: str, machine: str, wheelhouse: Path) -> None:
    """Make a virtual environment for that Python and architecture, which may differ from this host's."""
    site = home / "lib" / f"python{python}" / "site-packages"
    platforms = [f"--platform=manylinux_2_28_{machine}", f"--platform=manylinux2014_{machine}"]
    choice = ["--only-binary=:all:", f"--python-version={python}", *platforms]
    # Install the whole wheelhouse: pip would select dependencies for this Python, not the target's.
    names = sorted(wheel.name.split("-")[0] for wheel in wheelhouse.glob("*.whl"))
    source = ["--no-index", "--no-deps", f"--find-links={wheelhouse}", *names]
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
    run(*pip, f"--target={site}", *choice, *source)
    # The libraries' scripts, and so their checksums, contain the path of this Python.
    shutil.rmtree(site / "bin")
    for record in site.glob("*.dist-info/RECORD"):
        lines = record.read_text().splitlines(keepends=True)
        record.write_text("".join(line for line in lines if not line.startswith("../")))
    (home / "bin").mkdir()
    (home / "bin/python").symlink_to(f"/usr/bin/python{python}")
    (home / "pyvenv.cfg").write_text(
        f"home = /usr/bin\ninclude-system-site-packages = false\nversion = {python}\n"
    )
    write(home / "bin/croncord", START, mode=0o755)


def version_in(home: Path) -> str:
    """Return the version of the program there."""
    found = next(home.glob("lib/*/site-packages/croncord-*.dist-info"))
    return found.name.removeprefix("croncord-").removesuffix(".dist-info")


def add_system_files(tree: Path, version: str, *, zsh_place: Path) -> None:
    """Add the systemd unit, the configuration, the documentation and shell completion."""
    program = tree / "usr/bin/croncord"
    program.parent.mkdir()
    program.symlink_to(f"/{HOME}/bin/croncord")
    settings = "/etc/croncord/croncord.toml"
    unit = write_unit(
        ["/usr/bin/croncord", "serve", "--config", settings],
        user="root",
        directory=Path("/var/lib/croncord"),
        environment={},
    )
    write(tree / "usr/lib/systemd/system/croncord.service", unit + "\n")
    for script in ("set-up", "removal-notice"):
        write(tree / HOME / script, (HERE / script).read_text(), mode=0o755)
    release = ROOT / "deploy/ansible/roles/croncord/files/release-entries"
    write(tree / HOME / release.name, release.read_text(), mode=0o755)
    write(tree / settings[1:], (HERE / "croncord.toml").read_text(), mode=0o640)
    (tree / "etc/croncord").chmod(0o750)
    documents = tree / "usr/share/doc/croncord"
    write(documents / "copyright", (ROOT / "LICENSE").read_text())
    write_compressed(documents / "changelog.gz", (ROOT / "CHANGELOG.md").read_text())
    manual = next((tree / HOME).glob("lib/*/site-packages/croncord/manual/docs"))
    (documents / "manual").symlink_to(f"/{manual.relative_to(tree)}")
    with tempfile.TemporaryDirectory() as made:
        write_help_files(Path(made), version)
        texts = {path.name: path.read_text() for path in Path(made).iterdir()}
    write(tree / "usr/share/bash-completion/completions/croncord", texts["bash"])
    write(tree / zsh_place / "_croncord", texts["zsh"])
    write(tree / "usr/share/fish/vendor_completions.d/croncord.fish", texts["fish"])
    write_compressed(tree / "usr/share/man/man1/croncord.1.gz", texts["croncord.1"])


def build_deb(tree: Path, version: str, release: str, python: str, machine: str) -> Path:
    """Pack the tree with Debian's own tool."""
    control = tree / "DEBIAN"
    size = sum(path.lstat().st_size for path in tree.rglob("*") if path.is_file()) // 1024
    architecture = ARCHITECTURES[machine]
    facts = (HERE / "deb/control").read_text()
    about = facts.format(
        version=f"{version}+{release}", architecture=architecture, kibibytes=size, python=python
    )
    write(control / "control", about)
    write(control / "conffiles", "/etc/croncord/croncord.toml\n")
    for name in ("preinst", "postinst", "prerm", "postrm"):
        write(control / name, (HERE / "deb" / name).read_text(), mode=0o755)
    for older in (ROOT / "dist").glob(f"croncord_*+{release}_{architecture}.deb*"):
        older.unlink()  # the image, and Ansible's hosts, get the one that is there
    package = ROOT / "dist" / f"croncord_{version}+{release}_{architecture}.deb"
    level = os.environ.get("DPKG_DEB_COMPRESSOR_LEVEL", "3")
    run("dpkg-deb", "--root-owner-group", "-Zxz", f"-z{level}", "--build", str(tree), str(package))
    return package


def build_rpm(tree: Path, version: str, release: str, python: str, machine: str) -> Path:
    """Pack the tree with rpmbuild."""
    defined = {
        "_topdir": tree.parent / "rpmbuild",
        "_rpmdir": ROOT / "dist",
        "_rpmfilename": "%{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}.rpm",
        "staged": tree,
        "wanted_version": version,
        "wanted_dist": f".{release}",
        "wanted_python": python,
        "_buildhost": "localhost",
        "use_source_date_epoch_as_buildtime": 1,
        "clamp_mtime_to_source_date_epoch": 1,
    }
    for older in (ROOT / "dist").glob(f"croncord-*.{release}.{machine}.rpm*"):
        older.unlink()
    options = [f"--define={name} {value}" for name, value in defined.items()]
    run(
        "rpmbuild",
        "-bb",
        "--quiet",
        f"--target={machine}-linux",
        *options,
        str(HERE / "croncord.spec"),
    )
    return ROOT / "dist" / f"croncord-{version}-1.{release}.{machine}.rpm"


def write(path: Path, text: str, *, mode: int = 0o644) -> None:
    """Write a file and the directories above it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    path.chmod(mode)


def write_compressed(path: Path, text: str) -> None:
    """Write a gzip file without a timestamp."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(gzip.compress(text.encode(), mtime=0))


def run(*command: str) -> None:
    """Run a program, and raise an exception if it fails."""
    subprocess.run(command, check=True)  # noqa: S603


if __name__ == "__main__":
    main()
