"""Parsing of a PAM service's module stack in /etc/pam.d."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

_RULE = re.compile(r"-?(?P<type>\w+)\s+(?P<control>\[[^\]]*\]|\S+)\s+(?P<target>\S+)(?P<rest>.*)")
_INCLUDE = re.compile(r"@include\s+(\S+)")


@dataclass(frozen=True)
class Module:
    """One use of a PAM module."""

    type: str
    """`auth`, `account`, `session` or `password`."""
    name: str
    """Without directory and suffix: `pam_env`."""
    options: dict[str, str]


def modules_of(
    service: str, read: Callable[[str], str], parents: tuple[str, ...] = ()
) -> Iterator[Module]:
    """Yield the modules in order, following includes. Conditions and jumps are not evaluated.

    `read` returns the text of a service's file.
    """
    if service in parents:
        return
    parents = (*parents, service)
    for raw in read(service).replace("\\\n", " ").split("\n"):
        line = raw.partition("#")[0].strip()
        if include := _INCLUDE.match(line):
            yield from modules_of(include[1], read, parents)
        elif rule := _RULE.fullmatch(line):
            kind = rule["type"].lower()
            if rule["control"].lower() in {"include", "substack"}:
                included = modules_of(rule["target"], read, parents)
                yield from (module for module in included if module.type == kind)
            else:
                words = (word.partition("=") for word in rule["rest"].split())
                options = {name: value for name, _, value in words}
                yield Module(kind, PurePosixPath(rule["target"]).stem, options)
