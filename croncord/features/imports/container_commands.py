"""The note on imported scripts that run their work in a container.

Such a script is imported unchanged, because nodes have no container runtime by default.
"""

import re
from typing import Final

from croncord.domain.model import JobSpec

CONTAINER_NOTE: Final = (
    "the script runs a command in a container, which a kill, the timeout and the resource limits do "
    "not reach; to let CronCord manage the container, use the job field container.image instead"
)
_COMMAND: Final = re.compile(
    r"""(?<![\w.-]) (?:docker|podman) (?:-compose)? ["']?
    (?: [\s\\]++ (?: container | compose | -\S{1,200}+ (?: \ ++ [^\s-]\S{0,200}+ )? ) ){0,8}
    [\s\\]++ ["']? (?:run|exec) (?![\w-])""",
    re.VERBOSE,
)


def container_notes(spec: JobSpec | None) -> tuple[str, ...]:
    if spec is None or spec.container.image:
        return ()
    code = "\n".join(it for it in spec.script.split("\n") if not it.lstrip().startswith("#"))
    return (CONTAINER_NOTE,) if _COMMAND.search(code) else ()
