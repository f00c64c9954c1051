"""The options with which podman or Docker creates a job's container.

The runtime can have root's privileges, and the job's author chooses the image. These options keep
the container within the rights that the job's user has on the host. The *runtime's user* calls the
CLI: `helper_user`, or else the daemon's. Its jobs need no limits, nor do those of root.
"""

import json
import posixpath
import resource
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.domain.capabilities import named_resources, offers, setting_for
from croncord.domain.jobs.container_rules import Volume, image_error, parse_volume
from croncord.domain.model import Container
from croncord.node.executors.container_runtime import Runtime
from croncord.node.executors.container_variables import (
    READ_PIPED,
    SHELL_TEST_EXIT_CODE,
    needs_shell,
)
from croncord.node.executors.container_volumes import (
    NodeMount,
    host_path,
    host_volume,
    resolve_volume,
)
from croncord.node.process.job_users import Account, JobUsers
from croncord.node.shim.order import Reclaim
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.ports import LaunchRequest, LogKey

if TYPE_CHECKING:
    from croncord.config.settings import Settings

_PROXIES: Final = tuple(
    spelling
    for kind in ("http", "https", "ftp", "all", "no")
    for spelling in (f"{kind}_proxy", f"{kind.upper()}_PROXY")
)
_CLI_PREFIXES: Final = ("CONTAINERS_", "CONTAINER_", "DOCKER_", "PODMAN_", "XDG_", "SSL_CERT_")
_CLI_VARIABLES: Final = frozenset(
    {"PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "DBUS_SESSION_BUS_ADDRESS"}
    | {"REGISTRY_AUTH_FILE", "STORAGE_DRIVER", "STORAGE_OPTS", *_PROXIES}
)
_SHELLS: Final = (
    *(("/bin/sh",), ("/bin/bash",), ("/usr/bin/bash",)),
    *(("/usr/bin/env", "sh"), ("/usr/bin/env", "bash")),
)
_DOCKER_UMASK: Final = 0o022
_CPU_PERIOD_MICROSECONDS: Final = 100_000


class ContainerSettings(NamedTuple):
    """A node's settings for container jobs."""

    runtime: str
    """`podman` or `docker`."""
    allowed_volumes: Mapping[Path, bool]
    """The host paths that jobs may mount, and whether each is read-only."""
    cli_environment: Mapping[str, str]
    """The result of `cli_variables`."""
    data_dir: Path
    allowed_names: tuple[str, ...] = ()
    """The capabilities for named volumes and networks."""
    node_mounts: tuple[NodeMount, ...] = ()
    """Empty unless the node runs in a container of the same runtime."""
    helper: Account | None = None
    """The runtime's user, unless it is the daemon's."""

    @property
    def cli(self) -> Identity:
        """The IDs and the complete environment of the runtime's CLI."""
        helper = self.helper.identity if self.helper else OWN_IDENTITY
        return Identity(helper.ids, {**self.cli_environment, **helper.variables})

    def client(self, call_seconds: float) -> Runtime:
        return Runtime(self.runtime, self.cli.variables, call_seconds, ids=self.cli.ids)

    @property
    def is_remote(self) -> bool:
        """Whether the CLI passes its commands to a server."""
        return self.runtime == "docker" or bool(self.cli_environment.get("CONTAINER_HOST"))

    @property
    def owner_label(self) -> str:
        """The label that separates this node's containers from those of others on the host."""
        return f"croncord.data-dir={host_path(self.node_mounts, self.data_dir.resolve())}"


def container_settings(
    settings: "Settings", environment: Mapping[str, str]
) -> ContainerSettings | None:
    """Return None for a node without a runtime. `environment` is the daemon's."""
    if settings.container_runtime == "none":
        return None
    helper = JobUsers.of(settings).helpers_account()
    return ContainerSettings(
        settings.container_runtime,
        settings.container_volumes,
        cli_variables(environment),
        settings.data_dir,
        settings.container_names,
        helper=helper if helper.is_other else None,
    )


def cli_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return those of the daemon's variables that the runtime's CLI inherits."""
    return {
        name: value
        for name, value in environment.items()
        if name in _CLI_VARIABLES or name.startswith(_CLI_PREFIXES)
    }


def container_name(key: LogKey) -> str:
    """Return the attempt's container name, which the runtime gives out only once at a time."""
    return f"croncord-{key.run_id}-{key.attempt}"


def create_arguments(
    settings: ContainerSettings,
    request: LaunchRequest,
    account: Account,
    mounts: Sequence[Volume],
    command: Sequence[str],
    *,
    has_shell: bool = True,
) -> list[str]:
    """Return what follows `RUNTIME create` and the options of `pass_variables`.

    `account` is the job's, `mounts` are CronCord's own, and `command` runs in the
    container, or follows the ENTRYPOINT if the job uses it. Pass the result to `complete_command`,
    and call `check_limits` between `create` and `start`. Blocks. Raises StartRefused.
    """
    container = request.container
    if message := image_error(container.image):
        raise StartRefused(f"container.image {message}")
    for name in named_resources(container):
        if not offers(settings.allowed_names, name, request.trusted_tags):
            raise StartRefused(
                f"this node lacks the setting {setting_for(name)}, or has it only for other tags; "
                "ask an admin to add it"
            )
    volumes = [_volume_option(settings, text, account) for text in container.volumes]
    reads_stdin = has_shell and bool(piped_variables(request))
    prelude = _prelude(settings, request, reads_stdin=reads_stdin)
    arguments = [*prelude, *command]
    program = arguments.pop(0) if prelude or not uses_entrypoint(request) else ""
    runtime_options = _podman_options if settings.runtime == "podman" else _docker_options
    relabel = ",relabel=private" if settings.runtime == "podman" else ""  # for SELinux
    options = [
        *identity_options(settings, request),
        "--pull=never",
        "--init",
        "--log-driver=none",
        "--no-healthcheck",
        "--stop-signal=SIGTERM",
        "--security-opt=no-new-privileges",
        *runtime_options(request, program),
        *_user_options(settings, request, account),
        *_limit_options(request),
        *(_own_mount_option(settings, mount) + relabel for mount in mounts),
        *volumes,
    ]
    if reads_stdin:
        options.append("--interactive")
    if (network := container.network_name or container.network) != "bridge":
        options.append(f"--network={network}")
    if container.shm_size:
        options.append(f"--shm-size={container.shm_size}")
    if request.working_directory:
        options.append(f"--workdir={posixpath.join('/', request.working_directory)}")
    return [*options, "--", container.image, *arguments]


def identity_options(settings: ContainerSettings, request: LaunchRequest) -> list[str]:
    """Return the name and the labels by which the node finds an attempt's container."""
    return [
        f"--name={container_name(request.key)}",
        f"--label={settings.owner_label}",
        f"--label=croncord.run={request.key.run_id}",
        f"--label=croncord.attempt={request.key.attempt}",
    ]


def uses_entrypoint(request: LaunchRequest) -> bool:
    container = request.container
    return container.use_entrypoint or not (request.script or container.command)


def container_user(settings: ContainerSettings, request: LaunchRequest, account: Account) -> str:
    """Return the user for the run record; empty if the image decides."""
    if has_host_user(settings, request, account) or _keeps_runtime_user(request, account):
        return account.name
    return request.container.user


def reclaim_options(
    settings: ContainerSettings, account: Account, mounts: Sequence[Volume]
) -> Reclaim | None:
    """Describe the helper that gives the files in `mounts` to `account`, the runtime's user."""
    if account.uid == 0 or not settings.is_remote:
        return None
    options = [f"--label={settings.owner_label}", "--security-opt=label=disable"]
    return {
        "options": [*options, *(_own_mount_option(settings, it) for it in mounts)],
        "arguments": ["-hR", _runtime_user(settings, account), *(it.target for it in mounts)],
    }


def host_groups(settings: ContainerSettings, request: LaunchRequest, account: Account) -> list[int]:
    """Return the groups that `container_groups` must verify; empty if groups give no access."""
    if not (is_limited(settings, account) and has_host_user(settings, request, account)):
        return []
    is_isolated = not request.container.volumes and request.container.network != "host"
    return [] if is_isolated else sorted({account.gid, *account.groups})


def piped_variables(request: LaunchRequest) -> list[str]:
    """Return the names of the variables that a shell reads from stdin. Raises StartRefused."""
    return sorted({*_shell_variables(request), *request.secrets, *request.private_environment})


def is_shell_optional(request: LaunchRequest, command: Sequence[str]) -> bool:
    """Return whether a shell would only serve to keep secrets from the runtime."""
    runs_shell = tuple(command[:1]) in _SHELLS or tuple(command[:2]) in _SHELLS
    return bool(piped_variables(request)) and not (runs_shell or _shell_variables(request))


def shell_test_arguments(
    settings: ContainerSettings, request: LaunchRequest, account: Account
) -> list[str]:
    """Return `create_arguments` for a container that only shows whether /bin/sh works."""
    command = ("/bin/sh", "-c", f"exit {SHELL_TEST_EXIT_CODE}")
    container = Container(
        image=request.container.image, network="none", command=command, user=request.container.user
    )
    isolated = replace(
        request,
        container=container,
        working_directory="/",
        environment={},
        private_environment={},
        secrets={},
    )
    if has_host_user(settings, request, account):
        isolated = replace(isolated, user=account.name)
    elif _keeps_runtime_user(request, account):  # the image's USER may not exist
        container = replace(container, user=_runtime_user(settings, account))
        isolated = replace(isolated, container=container)
    return create_arguments(settings, isolated, account, (), command)


def _shell_variables(request: LaunchRequest) -> set[str]:
    return {name for it in _variables(request) for name in it if needs_shell(name, it[name])}


def _variables(request: LaunchRequest) -> tuple[Mapping[str, str], ...]:
    return request.environment, request.private_environment, request.secrets


def _prelude(
    settings: ContainerSettings, request: LaunchRequest, *, reads_stdin: bool
) -> list[str]:
    """Let the image's shell set up what the runtime has no option for, if there is any."""
    steps = [READ_PIPED] if reads_stdin else []
    if settings.runtime == "docker" and request.umask != _DOCKER_UMASK:
        steps.append(f"umask {request.umask:04o}")
    return ["/bin/sh", "-c", " && ".join([*steps, 'exec "$@"']), "sh"] if steps else []


def _podman_options(request: LaunchRequest, program: str) -> list[str]:
    return [
        *([f"--entrypoint={json.dumps([program])}"] if program else ()),
        f"--umask={request.umask:04o}",
        "--http-proxy=false",
        "--systemd=false",
        "--sdnotify=ignore",
    ]


def _docker_options(_request: LaunchRequest, program: str) -> list[str]:
    # If the node cannot signal the container's processes, init must reach more than the first.
    return [*([f"--entrypoint={program}"] if program else ()), "--env=TINI_KILL_PROCESS_GROUP=1"]


def _user_options(
    settings: ContainerSettings, request: LaunchRequest, account: Account
) -> Iterator[str]:
    image_user = request.container.user
    if not has_host_user(settings, request, account):
        if is_limited(settings, account):  # a script could open its devices through /proc/PID/root
            yield "--cap-drop=MKNOD"
        if image_user:
            yield f"--user={image_user}"
        elif _keeps_runtime_user(request, account):
            yield f"--user={_runtime_user(settings, account)}"
            if not _is_rootless(settings, account):
                yield "--cap-drop=ALL"
        return
    if image_user and not request.user:
        raise StartRefused(
            "container.user cannot apply, because a container with a host path or the host network "
            f"runs as {account.name}; remove container.user, or use a named volume and another network"
        )
    if image_user:
        raise StartRefused(
            f"container.user cannot apply, because the job runs as {account.name}; "
            "remove either container.user or user"
        )
    if account.uid == 0:
        yield f"--user=0:{account.gid}"
        return
    yield "--cap-drop=ALL"
    yield f"--user={account.uid}:{account.gid}"
    if settings.runtime == "podman":  # with Docker, the resulting groups cannot be verified
        yield from (
            f"--group-add={it}"
            for it in host_groups(settings, request, account)
            if it != account.gid
        )


def is_limited(settings: ContainerSettings, account: Account) -> bool:
    """Return whether the job's user lacks the rights of the runtime's user."""
    is_helper = settings.helper is not None and account.uid == settings.helper.uid
    return account.is_other and not is_helper


def has_host_user(settings: ContainerSettings, request: LaunchRequest, account: Account) -> bool:
    """Return whether the job's account overrides the image's user.

    `request.user` is empty for a job that names no other user than the host's job user.
    """
    if not is_limited(settings, account):
        return account.uid == 0 and bool(request.user)
    return bool(request.user) or request.container.reaches_host


def _has_host_path(request: LaunchRequest) -> bool:
    return any(not parse_volume(it).is_named for it in request.container.volumes)


def _keeps_runtime_user(request: LaunchRequest, account: Account) -> bool:
    """Return whether host paths need the runtime's user, if it is not root, as the container's.

    It applies only without `has_host_user`.
    """
    return _has_host_path(request) and not (account.uid == 0 or request.container.user)


def _runtime_user(settings: ContainerSettings, account: Account) -> str:
    """Return the runtime's user and group as a container sees them.

    That is user 0 in a rootless runtime. With the `docker` group, the container has no
    capabilities.
    """
    return "0:0" if _is_rootless(settings, account) else f"{account.uid}:{account.gid}"


def _is_rootless(settings: ContainerSettings, account: Account) -> bool:
    """Return whether the runtime itself runs as its user, who is not root."""
    is_podman = settings.runtime == "podman"
    address = settings.cli_environment.get("CONTAINER_HOST" if is_podman else "DOCKER_HOST")
    if not address:
        return is_podman
    socket = Path(address.removeprefix("unix://"))
    return socket.is_socket() and socket.stat().st_uid == account.uid


def _limit_options(request: LaunchRequest) -> Iterator[str]:
    if request.memory_bytes is not None:
        yield f"--memory={request.memory_bytes}"
        yield f"--memory-swap={request.memory_bytes}"  # memory and swap together
    if request.processes is not None:
        yield f"--pids-limit={request.processes + 1}"  # the init process counts too
    if request.cpu_percent is not None:
        # Not --cpus, which Docker refuses if it exceeds the host's cores.
        yield f"--cpu-period={_CPU_PERIOD_MICROSECONDS}"
        yield f"--cpu-quota={request.cpu_percent * _CPU_PERIOD_MICROSECONDS // 100}"
    if request.open_files is not None:
        limit = _capped(resource.RLIMIT_NOFILE, request.open_files)
        yield f"--ulimit=nofile={limit}:{limit}"
        # Any --ulimit replaces all of podman's configured limits with built-in ones, which can
        # exceed what the host allows.
        threads = _capped(resource.RLIMIT_NPROC, int(Path("/proc/sys/kernel/pid_max").read_text()))
        yield f"--ulimit=nproc={threads}:{threads}"


def _capped(kind: int, wanted: int) -> int:
    hard = resource.getrlimit(kind)[1]
    return wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)


def _volume_option(settings: ContainerSettings, text: str, account: Account) -> str:
    volume = resolve_volume(
        text, settings.allowed_volumes, settings.data_dir, account, settings.helper
    )
    source, target, is_read_only = host_volume(settings.node_mounts, volume, settings.data_dir)
    if not volume.is_named:
        return mount_option(settings, Path(source), target, is_read_only=is_read_only)
    # The runtime would fill even a read-only volume with the image's files while it is empty.
    return f"--volume={source}:{target}{':ro,nocopy' if is_read_only else ''}"


def _own_mount_option(settings: ContainerSettings, mount: Volume) -> str:
    source = host_path(settings.node_mounts, Path(mount.source))
    return mount_option(settings, source, mount.target, is_read_only=mount.is_read_only)


def mount_option(
    settings: ContainerSettings, source: Path, target: str, *, is_read_only: bool = False
) -> str:
    """Return a bind mount. Both runtimes parse the value as one CSV record."""
    for path in (str(source), target):
        if not path.isprintable() or path != path.strip():
            raise StartRefused(
                f"cannot mount {path!r}, which has an unprintable character or ends with a space; "
                "rename it"
            )
        # The server may be Podman's Docker API, which parses the path again without its quotes.
        if settings.runtime == "docker" and {",", '"'} & set(path):
            raise StartRefused(
                f"cannot mount {path!r} with Docker; remove commas and quotes from the path"
            )
    outside, inside = (path.replace('"', '""') for path in (str(source), target))
    mode = ",readonly" if is_read_only else ""
    return f'--mount=type=bind,"source={outside}","target={inside}"{mode}'
