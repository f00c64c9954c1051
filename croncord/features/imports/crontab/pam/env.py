"""The two file formats of pam_env, as Linux-PAM reads them. Neither follows the shell's rules."""

import re
from collections.abc import Iterator, Mapping

_NAME = re.compile(r"[A-Za-z0-9_]+")
_OPTION = re.compile(r'[ \t]+(DEFAULT|OVERRIDE)=(?:"([^"]*)"|(?!")([^ \t]*))(?![^ \t])')
_RULE = re.compile(rf"(?P<name>[^ \t]+)(?P<options>(?:{_OPTION.pattern})*)")
_EXPANSION = re.compile(r"\\([$@]?)|([$@])\{([^}]*)\}")
_QUOTES = ("'", '"')


def apply_environment_file(text: str, variables: dict[str, str]) -> None:
    """Apply a file such as /etc/environment. Values are not expanded, and a bare name unsets."""
    for line in _lines(text):
        name, is_set, value = line.lstrip(" \t").removeprefix("export ").partition("=")
        if not _NAME.fullmatch(name):
            continue
        if not is_set:
            variables.pop(name, None)
        elif value.startswith(_QUOTES):
            variables[name] = value[1:-1] if value.endswith(_QUOTES) else value[1:]
        else:
            variables[name] = value


def apply_rules(text: str, variables: dict[str, str], items: Mapping[str, str]) -> None:
    """Apply a file such as pam_env.conf. `items` holds the values of `@{HOME}` and the like."""

    def expand(found: re.Match[str]) -> str:
        source = variables if found[2] == "$" else items
        return source.get(found[3], "") if found[2] else found[1]

    for line in _lines(text):
        if rule := _RULE.fullmatch(line):
            options = {
                option[1]: _EXPANSION.sub(expand, option[2] or option[3] or "")
                for option in _OPTION.finditer(rule["options"])
                if option[3] != ""
            }
            value = options.get("OVERRIDE") or options.get("DEFAULT")
            if value is None:
                variables.pop(rule["name"], None)
            else:
                variables[rule["name"]] = value


def _lines(text: str) -> Iterator[str]:
    """Yield lines with continuations joined. A `#` starts a comment even inside quotes."""
    start = ""
    for raw in text.split("\n"):
        line, comment, _ = raw.partition("#")
        trimmed = line.rstrip(" \t")
        if trimmed.endswith("\\") and not comment:
            start += trimmed[:-1]
        elif trimmed:
            yield start + line
            start = ""
