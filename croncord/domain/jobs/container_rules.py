"""Validation of `container`: image references, volumes, and conflicts with other job fields."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from croncord.domain.model import Container, JobSpec
from croncord.errors import FieldError

MEMORY_BYTES_MIN: Final = 6 * 2**20
"""Docker refuses a lower limit, and runc needs about this much to start a process."""
EMPTY_SCRIPT_HINT: Final = "to run the image's own ENTRYPOINT and CMD, omit the script"
NETWORK_NAME_HINT: Final = "for a named network, set container.network_name"

_OWN_MOUNTS: Final = "/croncord"
_EXAMPLE: Final = "registry.example.com/team/report:1.4"
_TRANSPORTS: Final = frozenset(
    {"atomic", "containers-storage", "dir", "docker-archive", "docker-daemon"}
    | {"oci", "oci-archive", "ostree", "sif", "tarball"}
)
"""Prefixes with which podman reads an image from the host instead of a registry."""
_NAME_MAX: Final = 255
_RUNTIME_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9_.-]{1,127}"
"""The name of a volume or network. Without `:`, `,` and `=`, it can carry no mode or option."""
_USER: Final = r"[A-Za-z0-9_][A-Za-z0-9_.-]*"
_NETWORK_MODES: Final = frozenset(
    {"bridge", "container", "default", "host", "none", "ns", "pasta", "private", "slirp4netns"}
)
"""Words that a runtime reads as a kind of networking instead of a network's name."""
_REGISTRY: Final = (
    r"([A-Za-z0-9]+((-+|\.)[A-Za-z0-9]+)*|\[[0-9A-Fa-f:]+\])"  # a host name or an IPv6 address
    r"(:[0-9]{1,5})?"
)
_PATH: Final = r"[a-z0-9]+(([._/]|__|-+)[a-z0-9]+)*"
_TAG: Final = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
_DIGEST: Final = r"sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128}"


class Volume(NamedTuple):
    """A bind mount or a named volume."""

    source: str
    target: str
    is_read_only: bool

    @property
    def is_named(self) -> bool:
        return not self.source.startswith("/")


def is_volume_name(text: str) -> bool:
    return bool(re.fullmatch(_RUNTIME_NAME, text))


def network_name_error(name: str) -> str:
    """Return why a text is not the name of a network, or "" if it is."""
    if name.lower() in _NETWORK_MODES:
        return "is a network mode, not a name; container.network can be bridge, none or host"
    if not re.fullmatch(_RUNTIME_NAME, name):
        return "must be 2 to 128 letters, digits and `_.-`, such as shop_default, without options"
    return ""


def parse_volume(text: str) -> Volume:
    """Parse `HOST_PATH|NAME:CONTAINER_PATH[:ro|:rw]`. Raises ValueError with a message for the user.

    The paths are returned without `.` and without repeated or trailing slashes.
    """
    if not text.isprintable():
        raise ValueError("must not contain control characters")
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    is_named = is_volume_name(source)
    if not (is_named or source.startswith("/")) or not target.startswith("/"):
        raise ValueError(
            "must be two absolute paths, such as /srv/in:/in or /srv/in:/in:ro, or a volume's name "
            "and a path, such as uploads:/in"
        )
    if mode not in ("", "ro", "rw"):
        raise ValueError(f"has the option {mode[:64]!r}, but only ro and rw are supported")
    source, target = source if is_named else _normalized(source), _normalized(target)
    if target == "/":
        raise ValueError("must not be mounted at /; choose a directory such as /data")
    if f"{target}/".startswith(f"{_OWN_MOUNTS}/"):
        raise ValueError(
            f"must not be mounted in {_OWN_MOUNTS}, which CronCord uses; choose another path"
        )
    return Volume(source, target, mode == "ro")


def _normalized(path: str) -> str:
    parts = [part for part in path.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise ValueError("must not contain `..`; write the full path")
    return "/" + "/".join(parts)


def image_error(text: str) -> str:
    """Return why a text is not `[REGISTRY/]NAME[:TAG][@DIGEST]`, or "" if it is."""
    if re.search(r"\b(docker|podman)\s+(container\s+)?(run|pull)\b", text):
        return (
            f"is a command line; enter only the image, such as {_EXAMPLE}. Put -v options in "
            "container.volumes, -e options in environment, and the arguments in container.args"
        )
    if any(map(str.isspace, text)):
        return "must not contain spaces; put the arguments in container.args or container.command"
    prefix, colon, rest = text.partition(":")
    if colon and prefix in _TRANSPORTS:
        return (
            f"must not begin with the transport `{prefix}:`; push the image to a registry, or load "
            "it on the nodes and set container.pull to never"
        )
    if rest.startswith("//"):
        return f"must not begin with `{prefix[:64]}://`; write it like {_EXAMPLE}"
    reference, at, digest = text.partition("@")
    if at and not re.fullmatch(_DIGEST, digest):
        return "has an invalid digest; write @sha256: and all 64 lowercase hexadecimal digits"
    return _reference_error(reference)


def _reference_error(reference: str) -> str:
    name, colon, tag = reference.rpartition(":")
    if not colon or "/" in tag:
        name = reference
        tag = "latest"
    first, slash, rest = name.partition("/")
    has_registry = slash and ("." in first or ":" in first) and re.fullmatch(_REGISTRY, first)
    path = rest if has_registry else name
    if "$" in reference:
        return "must not contain variables, which are not expanded; write the name and tag in full"
    if not re.fullmatch(_PATH, path, re.IGNORECASE | re.ASCII):
        return f"must be [REGISTRY/]NAME[:TAG][@DIGEST], such as {_EXAMPLE}"
    if path != path.lower():
        return "must have a lowercase name; only the tag may contain capital letters"
    if len(name) > _NAME_MAX:
        return f"has a name of {len(name)} characters; at most {_NAME_MAX} are allowed"
    if not re.fullmatch(_TAG, tag):
        return "has an invalid tag; use 1 to 128 letters, digits and `_.-`, not beginning with `.` or `-`"
    return ""


def has_image(fields: Mapping[str, Any]) -> bool:
    """Return whether a job in its API form, which may be invalid, runs in a container."""
    container = fields.get("container")
    return bool(container.get("image") if isinstance(container, Mapping) else container)


def has_command(fields: Mapping[str, Any]) -> bool:
    """Return whether a job in its API form sets `container.command`, and so needs no script."""
    container = fields.get("container")
    return isinstance(container, Mapping) and bool(container.get("command"))


def has_args(fields: Mapping[str, Any]) -> bool:
    """Return whether a job in its API form sets `container.args`, and so can have no script."""
    container = fields.get("container")
    return isinstance(container, Mapping) and bool(container.get("args"))


def needs_no_script(fields: Mapping[str, Any]) -> bool:
    """Return whether a job in its API form is a heartbeat job, or runs a command or its image."""
    script = fields.get("script", "")
    if _excludes_script(fields):
        return not str(script).strip()
    # A job from a list only omits its script, and must not lose it when it is saved.
    is_listed = "script" not in fields and bool(fields.get("script_bytes"))
    return has_image(fields) and script == "" and not is_listed


def with_placeholder_script(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job in its API form with the shortest script that is valid for it."""
    return {**fields, "script": "" if _excludes_script(fields) else ":"}


def _excludes_script(fields: Mapping[str, Any]) -> bool:
    return has_command(fields) or has_args(fields) or fields.get("heartbeat") is True


def command_warnings(container: Container) -> Iterator[str]:
    """Warn of a command or arguments that seem to expect a shell."""
    command = container.command
    if command and " " in command[0]:
        yield (
            f"The program in container.command, {command[0][:64]!r}, contains a space. "
            "Write each argument as its own list item."
        )
    field, words = ("command", command) if command else ("args", container.args)
    has_shell = any(it.rpartition("/")[2] in ("sh", "ash", "bash", "dash") for it in words)
    variables = (re.search(r"\$[{(]?([A-Z][A-Z0-9_]{2,})", it) for it in words)
    if not has_shell and (variable := next(filter(None, variables), None)):
        yield (
            f"No shell runs container.{field}, so ${variable[1]} is not expanded. "
            "Use a script, or read the variable in the program."
        )


def user_warnings(spec: JobSpec) -> Iterator[str]:
    if spec.user and spec.container.user:
        yield (
            f"The job sets both user and container.user, so its runs can fail to start unless "
            f"{spec.user} is the node's job user. Remove one of them."
        )


def removal_warnings(old: JobSpec, new: JobSpec) -> Iterator[str]:
    """Warn of an edit that changes what runs, or where, by leaving a field out."""
    if old.container.image and not new.container.image:
        yield "This change removes the container, so the script will run on the host."
    elif new.runs_image_alone and not old.runs_image_alone:
        removed = "script" if old.script else "command"
        yield f"This change removes the {removed}, so the image's own ENTRYPOINT and CMD will run."


def container_errors(fields: Mapping[str, Any]) -> Iterator[FieldError]:
    """Yield the errors of a well-typed `container` object."""
    if image := fields.get("image"):
        if message := image_error(image):
            yield FieldError("container.image", message)
    elif other := next((n for n, it in fields.items() if it and it != getattr(Container(), n)), ""):
        yield FieldError(
            "container.image",
            f"is required with container.{other}; set an image, or remove all container settings",
        )
    yield from _volume_errors(fields.get("volumes", ()))
    yield from _argument_errors(fields.get("command", ()), fields.get("args", ()))
    if (user := fields.get("user")) and not re.fullmatch(f"{_USER}(:{_USER})?", user):
        message = "must be USER or USER:GROUP, by name or ID, such as app or 1000:1000"
        yield FieldError("container.user", message)
    if network := fields.get("network_name"):
        if message := network_name_error(network):
            yield FieldError("container.network_name", message)
        elif fields.get("network", "bridge") != "bridge":
            message = f"cannot be combined with the network {fields['network']}; remove one of them"
            yield FieldError("container.network_name", message)


def _volume_errors(volumes: Sequence[str]) -> Iterator[FieldError]:
    targets = set()
    for text in volumes:
        try:
            target = parse_volume(text).target
        except ValueError as error:
            yield FieldError("container.volumes", f"{text[:128]!r} {error}")
            continue
        if target in targets:
            message = f"mounts two volumes at {target[:128]}; remove one or change its path"
            yield FieldError("container.volumes", message)
        targets.add(target)


def _argument_errors(command: Sequence[str], args: Sequence[str]) -> Iterator[FieldError]:
    if any("\0" in argument for argument in args):
        yield FieldError("container.args", "must not contain NUL characters")
    if any("\0" in argument for argument in command):
        yield FieldError("container.command", "must not contain NUL characters")
    elif command and (not command[0].strip() or command[0].startswith("-")):
        message = (
            "must begin with a program; put options for the image's ENTRYPOINT in container.args"
        )
        yield FieldError("container.command", message)


def container_conflicts(spec: JobSpec) -> Iterator[FieldError]:
    """Yield the errors of the fields that a container job cannot use."""
    if not spec.container.image:
        return
    if spec.container.command and spec.script:
        yield FieldError(
            "container.command", "cannot be combined with a script; remove one of them"
        )
    elif spec.container.args and not spec.runs_image_alone:
        yield FieldError(
            "container.args",
            "cannot be combined with a script or container.command; remove one of them, or set "
            "container.use_entrypoint to run the script or command through the image's ENTRYPOINT",
        )
    elif re.fullmatch(r"#!\S*sh", spec.script.strip()):
        yield FieldError("script", f"has no commands; {EMPTY_SCRIPT_HINT}")
    if spec.nice:
        yield FieldError(
            "nice", "does not apply in a container; set it to 0 and use limits.cpu_percent"
        )
    if spec.run_like:
        yield FieldError("run_like", "does not apply in a container; remove it")
    if spec.ionice != "none":
        yield FieldError("ionice", "does not apply in a container; set it to none")
    if (spec.limits.memory_bytes or MEMORY_BYTES_MIN) < MEMORY_BYTES_MIN:
        yield FieldError(
            "limits.memory_bytes", f"must be at least {MEMORY_BYTES_MIN} (6 MiB) for a container"
        )
