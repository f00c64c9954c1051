"""Calls to the command line of Podman or Docker, each with a timeout.

Imported by the container shim: standard library only.
"""

import itertools
import json
import os
import select
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

_MESSAGE_CHARACTERS: Final = 400
_NOT_STARTED: Final = ("created", "configured", "initialized")
_EXITED: Final = ("exited", "stopped")
_NO_FILE: Final = ("Could not find the file", "No such container:path", "not a directory")


class RuntimeFailure(Exception):
    """A call failed. The message is shown to the user."""


class RuntimeTimeout(RuntimeFailure):
    """A call did not finish in time, and may still take effect."""


class State(NamedTuple):
    """The result of `inspect`."""

    status: str
    id: str = ""
    pid: int = 0
    exit_code: int = 0
    is_oom_killed: bool = False
    image_id: str = ""
    image_digest: str = ""
    host_config: Mapping[str, Any] = {}

    @property
    def has_started(self) -> bool:
        return self.status not in _NOT_STARTED

    @property
    def has_exit_code(self) -> bool:
        """Podman reports -1 if the container's monitor process died."""
        return self.status in _EXITED and self.exit_code >= 0

    @property
    def is_removed(self) -> bool:
        return self.status in ("removing", ABSENT.status)

    @property
    def is_running(self) -> bool:
        return self.status not in (*_NOT_STARTED, *_EXITED, "dead") and not self.is_removed


ABSENT: Final = State("absent")


class Runtime(NamedTuple):
    """The runtime of a node. All methods block and raise RuntimeFailure."""

    program: str
    environment: Mapping[str, str]
    call_seconds: float
    keeps_waiting: Callable[[int], bool] | None = None
    """Gets the number of times that a call has used up `call_seconds`, and may extend it."""
    ids: Sequence[int] = ()
    """The user, group and supplementary groups of `helper_user`; empty for the daemon's own."""

    def spawn(
        self, *arguments: str, variables: Mapping[str, str] | None = None, **options: Any
    ) -> subprocess.Popen[bytes]:
        if self.ids and os.geteuid() == 0:  # a driver is that user already
            uid, gid, *groups = self.ids
            options |= {"user": uid, "group": gid, "extra_groups": groups}
        try:
            return subprocess.Popen(  # noqa: S603  no shell, and the node chooses the program
                [self.program, *arguments],
                env={**(variables or {}), **self.environment},
                umask=0o022,
                stdin=options.pop("stdin", subprocess.DEVNULL),
                **options,
            )
        except FileNotFoundError as error:
            raise RuntimeFailure(
                f"{self.program} was not found in the daemon's PATH; "
                "install it, or change the node's `container_runtime` setting"
            ) from error
        except (OSError, ValueError) as error:
            raise RuntimeFailure(f"cannot run {self.program}: {error}") from error

    def call(self, *arguments: str, **options: Any) -> str:
        pipe = subprocess.PIPE
        with self.spawn(*arguments, stdout=pipe, stderr=pipe, cwd="/", **options) as process:
            for periods in itertools.count(1):
                try:
                    output, errors = process.communicate(timeout=self.call_seconds)
                    break
                except subprocess.TimeoutExpired:
                    if not (self.keeps_waiting and self.keeps_waiting(periods)):
                        process.kill()
                        raise self.timeout(arguments[0], periods * self.call_seconds) from None
        if process.returncode:
            cause = last_error(errors) or f"exit code {process.returncode}"
            raise RuntimeFailure(f"`{self.program} {arguments[0]}` failed: {cause}")
        return output.decode(errors="replace")

    def timeout(self, command: str, seconds: float) -> RuntimeTimeout:
        return RuntimeTimeout(f"`{self.program} {command}` did not finish within {seconds:g} s")

    def state(self, name: str) -> State:
        found = self.inspect("container", name)
        if found is None:
            return ABSENT
        state = found["State"]
        return State(
            status=state["Status"],
            id=found["Id"],
            pid=state["Pid"],
            exit_code=state["ExitCode"],
            is_oom_killed=state["OOMKilled"],
            image_id=found["Image"],
            image_digest=found.get("ImageDigest", ""),
            host_config=found["HostConfig"],
        )

    def find_image(self, image: str) -> dict[str, Any] | None:
        return self.inspect("image", image)

    def image(self, state: State) -> dict[str, Any]:
        """Inspect a container's image by its ID, since a tag can move."""
        if found := self.find_image(state.image_id):
            return found
        raise RuntimeFailure("the image was removed from this node; run the job again")

    def image_digest(self, state: State) -> str:
        """Return the digest of a container's image, or its ID if no registry has seen it."""
        if state.image_digest or not state.image_id:
            return state.image_digest
        names: list[str] = (self.find_image(state.image_id) or {}).get("RepoDigests") or []
        return "sha256:" + (names[0] if names else state.image_id).rpartition(":")[2]

    def names(self, label: str) -> list[str]:
        return self.call("ps", "--all", f"--filter=label={label}", "--format={{.Names}}").split()

    def link_target(self, name: str, path: str) -> str:
        """Return the target of a link in a Docker container; "" for another or a missing file."""
        import tarfile  # noqa: PLC0415  # few runs need it, and every shim would load it

        pipe = subprocess.PIPE
        with self.spawn("cp", f"{name}:{path}", "-", stdout=pipe, stderr=pipe, cwd="/") as process:
            assert process.stdout is not None, "it is a pipe"
            assert process.stderr is not None, "it is a pipe"
            try:
                if not select.select([process.stdout], (), (), self.call_seconds)[0]:
                    raise self.timeout("cp", self.call_seconds)
                # The first entry is the path itself, so a directory is not read to its end.
                with tarfile.open(fileobj=process.stdout, mode="r|", bufsize=512) as archive:
                    entry = archive.next()
                    return entry.linkname if entry and entry.issym() else ""
            except tarfile.TarError:
                process.stdout.close()
                cause = last_error(process.stderr.read())
            finally:
                process.kill()
        if any(text in cause for text in _NO_FILE) and self.state(name) != ABSENT:
            return ""
        raise RuntimeFailure(f"cannot read the image's path {path[:256]!r}: {cause}")

    def signal(self, name: str, signal_name: str) -> None:
        """Signal the container's init process, unless the container has ended."""
        try:
            self.call("kill", f"--signal={signal_name}", name)
        except RuntimeFailure as error:
            if isinstance(error, RuntimeTimeout) or self.state(name).is_running:
                raise

    def remove(self, name: str) -> None:
        """Remove the container, if it exists, and its anonymous volumes."""
        try:
            self.call("rm", "--force", "--volumes", name)
        except RuntimeFailure as error:
            if isinstance(error, RuntimeTimeout) or self.state(name) != ABSENT:
                raise

    def inspect(self, kind: str, name: str) -> dict[str, Any] | None:
        try:
            return dict(json.loads(self.call("inspect", f"--type={kind}", "--", name))[0])
        except RuntimeFailure as error:
            if any(text in str(error).lower() for text in (f"no such {kind}", "image not known")):
                return None
            raise
        except (ValueError, LookupError) as error:
            raise RuntimeFailure(f"`{self.program} inspect` printed invalid JSON") from error


def last_error(output: bytes) -> str:
    """Return the error message at the end of a command's output, as one line."""
    lines = output.decode(errors="replace").strip().splitlines()
    first = next((at for at, line in enumerate(lines) if line.startswith("Error")), -1)
    text = " ".join(lines[first:]).removeprefix("Error: ")
    half = _MESSAGE_CHARACTERS // 2
    return text if len(text) <= _MESSAGE_CHARACTERS else f"{text[:half]} ... {text[-half:]}"
