"""Real Podman with a private image store, a BusyBox image and registries on loopback.

Jobs in tests set `network = "none"`, because a bridge would change the host's firewall.
"""

import contextlib
import io
import json
import os
import resource
import shutil
import socket
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, free_ports, wait_for
from tests.support.prerequisites import require

IMAGE = "localhost/busybox:1"
USER, PASSWORD = "reader", "registry-password"
_PROGRAMS = ("podman", "runc", "catatonit", "busybox", "docker-registry", "htpasswd")

Files = dict[str, str | Path]
"""By path in an image: the text of a file, or the target of a symbolic link."""


class Podman:
    """One Podman installation. `environment` selects it; pass that to nodes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # Podman's default limits can exceed what a sandboxed host allows.
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        contents = {
            "CONTAINERS_CONF": (
                f'[containers]\ndefault_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]\n'
                f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{directory}/net"\n'
                '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\n'
                f'tmp_dir = "{directory}/engine"\n'
            ),
            "CONTAINERS_STORAGE_CONF": (
                f'[storage]\ndriver = "vfs"\ngraphroot = "{directory}/images"\n'
                f'runroot = "{directory}/run"\n'
            ),
            "CONTAINERS_REGISTRIES_CONF": "unqualified-search-registries = []\n",
            "REGISTRY_AUTH_FILE": "{}",
        }
        self.variables = {name: str(directory / name.lower()) for name in contents}
        for name, text in contents.items():
            Path(self.variables[name]).write_text(text)

    @property
    def environment(self) -> dict[str, str]:
        return os.environ | self.variables

    def __call__(self, *arguments: str, stdin: bytes = b"") -> str:
        """Run a Podman command, which must succeed, and return its output."""
        done = subprocess.run(
            ["podman", *arguments],
            input=stdin,
            env=self.environment,
            capture_output=True,
            timeout=HANG_SECONDS,
            check=False,
        )
        assert done.returncode == 0, (arguments, done.stderr.decode())
        return done.stdout.decode().strip()

    def containers(self) -> dict[str, str]:
        """Return the state of every container by name, including stopped and half-created ones."""
        try:
            listed = json.loads(self("ps", "--all", "--external", "--format", "json"))
        except AssertionError as error:
            if "container not known" not in str(error):
                raise
            return self.containers()  # Podman fails if a container is removed while it lists them
        return {it["Names"][0]: it["State"] for it in listed}

    def build(self, name: str, *changes: str, files: Files | None = None) -> str:
        """Create a BusyBox image. `changes` are instructions such as `USER 1234`."""
        options = [f"--change={it}" for it in ("ENV PATH=/bin", *changes)]
        self("import", "--quiet", *options, "-", name, stdin=_root_file_system(files or {}))
        return name

    @contextlib.contextmanager
    def registry(self, *, is_private: bool = False):
        """Serve `ADDRESS/busybox:1` and yield the address. A private one needs USER and PASSWORD."""
        (port,) = free_ports(1)
        address, home = f"127.0.0.1:{port}", self.directory / f"registry-{port}"
        home.mkdir()
        storage = {"filesystem": {"rootdirectory": str(home)}}
        settings = {"version": "0.1", "storage": storage, "http": {"addr": address}}
        if is_private:
            users = subprocess.check_output(["htpasswd", "-Bbn", USER, PASSWORD])
            (home / "users").write_bytes(users)
            settings["auth"] = {"htpasswd": {"realm": "test", "path": str(home / "users")}}
        (home / "config.yml").write_text(json.dumps(settings))
        with Path(self.variables["CONTAINERS_REGISTRIES_CONF"]).open("a") as registries:
            registries.write(f'[[registry]]\nlocation = "{address}"\ninsecure = true\n')
        command = [shutil.which("docker-registry"), "serve", home / "config.yml"]
        with (
            (home / "log").open("w") as log,
            subprocess.Popen(command, env={}, stdout=log, stderr=log) as server,
        ):
            try:
                wait_for(lambda: _accepts(port), what="the registry")
                self.push(IMAGE, f"{address}/busybox:1")
                yield address
            finally:
                server.kill()

    def push(self, image: str, name: str) -> str:
        """Upload a local image to a registry, and return its digest there."""
        digest = self.directory / "digest"
        self("push", f"--creds={USER}:{PASSWORD}", f"--digestfile={digest}", image, name)
        return digest.read_text()


@contextlib.contextmanager
def private_podman():
    """Yield a `Podman` that has IMAGE and no containers."""
    if os.geteuid():
        pytest.skip("container tests need root")
    for program in _PROGRAMS:
        require(program)
    # Not pytest's directory: Podman limits the length of these paths to 50 characters.
    with tempfile.TemporaryDirectory(prefix="podman-", ignore_cleanup_errors=True) as directory:
        podman = Podman(Path(directory))
        podman.build(IMAGE)
        try:
            yield podman
        finally:
            podman("rm", "--all", "--force", "--time=0")


def _accepts(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port)):
        return True


def _root_file_system(files: Files) -> bytes:
    busybox, data = shutil.which("busybox"), io.BytesIO()
    applets = set(subprocess.check_output([busybox, "--list"], text=True).split()) - {"busybox"}
    accounts = {"etc/passwd": "root:x:0:0::/:/bin/sh\n", "etc/group": "root:x:0:\n"}
    with tarfile.open(fileobj=data, mode="w") as archive:

        def add(name: str, content: bytes = b"", **attributes) -> None:
            entry = tarfile.TarInfo(name)
            for key, value in ({"mode": 0o755, "size": len(content)} | attributes).items():
                setattr(entry, key, value)
            archive.addfile(entry, io.BytesIO(content))

        for name, mode in (("bin", 0o755), ("etc", 0o755), ("tmp", 0o1777)):
            add(name, type=tarfile.DIRTYPE, mode=mode)
        add("bin/busybox", Path(busybox).read_bytes())
        links = {f"bin/{applet}": Path("busybox") for applet in sorted(applets)}
        for name, content in (links | accounts | files).items():
            if isinstance(content, Path):
                add(name, type=tarfile.SYMTYPE, linkname=str(content))
            else:
                add(name, content.encode())
    return data.getvalue()
