"""Lists what the manual of a release shows as current, one name per line.

`python -m tests.recording.surface_of_release COMMIT` writes `surface.txt` into the release's folder
in `tests/data/releases`. It reads only text, so the release does not have to run.
"""

import re
import sys
from collections.abc import Iterator, Mapping
from itertools import takewhile
from pathlib import Path

from tests.support.releases import releases

Pages = Mapping[str, str]
"""The text of each page, by its path in `docs/`."""

OLD_FORMS = {
    "command crontab import",
    "field DiscoveredNode.status = too_old",
    "response POST /api/v1/ping/{job_id}/{key} 204",
    "response POST /api/v1/ping/{job_id}/{key}/{event} 204",
}
"""What the manual shows only as an earlier name, or for earlier scripts and nodes."""
_NOT_COMMANDS = {"command job targets", "command job users", "command secret commands"}
"""Checks of `croncord doctor`, whose names look like commands."""
_NOT_THE_MANUAL = ("internals/", "screenshots/")
_CODE = re.compile(r"`([^`]+)`")
_OPTION = re.compile(r"--?[a-z][a-z0-9-]*")
_USAGE_AND_ARGUMENTS = re.compile(r"(?<!:)\n\n```\ncroncord (.+)\n```\n\n((?:\|.+\n)*)")
_SHELL_OPERATOR = re.compile(r"[|;&>#)]|--$")


def surface(root: Path) -> list[str]:
    """Return the lines for the release whose tree is at `root`."""
    docs = root / "docs"
    paths = {str(it.relative_to(docs)): it for it in docs.rglob("*.md")}
    paths["../README.md"] = root / "README.md"
    pages = {
        name: it.read_text() for name, it in paths.items() if not name.startswith(_NOT_THE_MANUAL)
    }
    found = {*_commands(pages), *generated_names(pages)}
    found |= {*_commands_in_text(pages, found)}
    found |= {*_variables(pages), *_payload_fields(pages), *_python_names(pages, root)}
    return sorted(found - OLD_FORMS - _NOT_COMMANDS)


def generated_names(pages: Pages) -> Iterator[str]:
    """Yield what the generated pages show, apart from the command line."""
    for name, text in pages.items():
        if name.startswith("reference/api/"):
            yield from _routes(text)
            yield from _fields(text)
    for field, _options, values, *_ in _rows(pages["reference/job-fields.md"]):
        yield f"job-field {_codes(field)[0]}"
        yield from (f"job-field {_codes(field)[0]} = {it}" for it in _codes(values))
    for names, *_ in _rows(pages["reference/settings.md"]):
        yield from (f"setting {it}" for it in _codes(names) if not it.startswith("-"))
    for metric, kind, labels, _ in _rows(pages["reference/metrics.md"]):
        yield f"metric {_codes(metric)[0]} {kind}"
        yield from (f"metric-label {_codes(metric)[0]} {it}" for it in _codes(labels))


def _codes(text: str) -> list[str]:
    return _CODE.findall(text)


def _rows(text: str) -> Iterator[list[str]]:
    """Yield the cells of each table row that begins with code."""
    for line in text.splitlines():
        if line.startswith("| `"):
            yield [it.strip().replace(r"\|", "|") for it in re.split(r"(?<!\\)\|", line)[1:-1]]


def _sections(text: str) -> dict[str, str]:
    """Return the text under each heading."""
    parts = re.split(r"^#+ (.+)\n", text, flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def _commands(pages: Pages) -> Iterator[str]:
    for name, text in pages.items():
        if not name.startswith("reference/cli/"):
            continue
        for usage, table in _USAGE_AND_ARGUMENTS.findall(text):
            command = " ".join(takewhile(re.compile("[a-z][a-z-]*").fullmatch, usage.split()))
            yield f"command {command}"
            yield from _options(command, " ".join(row[0] for row in _rows(table)))
            if "[--json]" in usage:
                yield f"option {command} --json"
    for _field, options, *_ in _rows(pages["reference/job-fields.md"]):
        yield from _options("job create", options)
        yield from _options("job edit", options)
    for names, *_ in _rows(pages["reference/settings.md"]):
        yield from _options("serve", names)
    for options, _ in _rows(pages["reference/cli.md"]):
        yield from _options("job list", options)  # the options of every command that connects


def _options(command: str, cells: str) -> Iterator[str]:
    for code in _codes(cells):
        option, _, value = code.partition(" ")
        if not _OPTION.fullmatch(option):
            continue
        yield f"option {command} {option}"
        if re.fullmatch(r"[a-z_-]+(\|[a-z_-]+)+", value):
            yield from (f"option {command} {option} = {it}" for it in value.split("|"))


def _commands_in_text(pages: Pages, known: set[str]) -> Iterator[str]:
    """Yield the commands and options of examples and sentences, which include aliases."""
    commands = {it.removeprefix("command ") for it in known if it.startswith("command ")}
    nouns = {it.split()[0] for it in commands}
    for text in pages.values():
        for words in _command_lines(text, nouns):
            has_verb = words[0] not in commands or " ".join(words[:2]) in commands
            command = " ".join(words[: 2 if has_verb else 1])
            if has_verb and not re.fullmatch(r"[a-z-]+ [a-z][a-z-]*", command):
                continue
            yield f"command {command}"
            for word in takewhile(lambda it: not _SHELL_OPERATOR.match(it), words):
                if _OPTION.fullmatch(option := word.partition("=")[0]):
                    yield f"option {command} {option}"


def _command_lines(text: str, nouns: set[str]) -> Iterator[list[str]]:
    """Yield the words after `croncord`, without quoted text. Inline code can omit `croncord`."""
    blocks = re.findall(r"```(\w*)\n(.*?)```", text, re.DOTALL)
    code = "\n".join(it for language, it in blocks if language != "text").replace("\\\n", " ")
    lines = re.findall(r"(?:^|[\s(])croncord +([a-z].*)", code)
    for span in _codes(re.sub(r"```.*?```", "", text, flags=re.DOTALL)):
        first, _, rest = span.partition(" ")
        if first == "croncord":
            lines.append(rest)
        elif first in nouns and rest:
            lines.append(span)
    for line in lines:
        if words := re.sub(r"""'[^']*'|"[^"]*"|\$\([^)]*\)""", "TEXT", line).split():
            yield words


def _routes(page: str) -> Iterator[str]:
    for heading, text in _sections(page).items():
        if not heading.startswith("`"):
            continue
        route = heading.strip("`")
        yield f"route {route}"
        for name, kind in re.findall(r"^- Query parameter `(.+?)`: (.+)", text, re.MULTILINE):
            yield f"query {route} {name}"
            yield from (f"query {route} {name} = {it}" for it in _codes(kind))
        for body in re.findall(r"^- Request body: (.+?)(?:\. |$)", text, re.MULTILINE):
            yield from (f"request {route} {it}" for it in _schemas(body) + _codes(body))
        for status, body in re.findall(r"^- Response (\d+): (.+)", text, re.MULTILINE):
            yield f"response {route} {status}"
            yield from (f"response {route} {status} {it}" for it in _schemas(body) + _codes(body))


def _schemas(text: str) -> list[str]:
    return re.findall(r"\[(\w+)\]\(", text)


def _fields(page: str) -> Iterator[str]:
    for schema, text in _sections(page).items():
        for name, kind, _ in _rows(text):
            field = f"field {schema}.{_codes(name)[0]}"
            yield field
            yield from (f"{field} = {it}" for it in _codes(kind))
        if choices := re.search(r"^`.+` \| `.+`$", text, re.MULTILINE):
            yield from (f"field {schema} = {it}" for it in _codes(choices[0]))


def _variables(pages: Pages) -> Iterator[str]:
    sections = _sections(pages["reference/scripts.md"])
    general = sections["Script variables"]
    yield from (f"variable {it}" for it in re.findall(r"`([A-Z]+)[`=]", general.split(". ")[0]))
    for names, _ in _rows(general + sections["Variables of a workflow step"]):
        yield from (f"variable {it.removesuffix('<name>')}" for it in _codes(names))


def _payload_fields(pages: Pages) -> Iterator[str]:
    for names, _ in _rows(_sections(pages["reference/alerts.md"])["Webhook channels"]):
        yield from (f"payload-field {it}" for it in _codes(names))


def _python_names(pages: Pages, root: Path) -> Iterator[str]:
    page = pages["automate/python-client.md"]
    sections = _sections(page)
    for module, names in re.findall(r"^from (croncord\S*) import ([\w, ]+)", page, re.MULTILINE):
        for name, alias in re.findall(r"(\w+)(?: as (\w+))?", names):
            yield f"python {module}.{name}"
            used = re.findall(rf"\b{alias}\.([A-Z]\w+)", page) if alias else []
            yield from (f"python {module}.{name}.{it}" for it in used)
    yield from _methods(sections["Methods"], root)
    for names, _ in _rows(sections["Errors and retries"]):
        yield from (f"python croncord.errors.{it}" for it in _codes(names))
    for cell, purpose in _rows(sections["Public Python names"]):
        name = _codes(cell)[0].removeprefix("python -m ").replace(":", ".")
        yield f"python {name}"
        exported = [it for it in _codes(purpose) if it.isidentifier()] + _defined(root, name)
        yield from (f"python {name}.{it}" for it in exported)
    for name, arguments in re.findall(r"`(croncord\.[\w.]+)\((.*?)\)`", "".join(pages.values())):
        yield from (f"python-parameter {name} {it.split('=')[0]}" for it in arguments.split(", "))


def _methods(section: str, root: Path) -> Iterator[str]:
    modules = re.findall(r"`(croncord\.operations\.\w+)`", section)
    for calls, options, result in _rows(section):
        for method in re.findall(r"`([\w.]+)\(", calls):
            yield f"client-method {method}"
            yield from (f"client-method {method} {it}" for it in _codes(options))
        for kind in re.findall(r"[A-Z]\w+", result):
            yield from (f"python {it}.{kind}" for it in modules if kind in _defined(root, it))


def _defined(root: Path, module: str) -> list[str]:
    """Return the public names of a module: its `__all__`, or else its classes."""
    path = root / f"{module.replace('.', '/')}.py"
    source = path.read_text() if path.exists() else ""
    if "__all__ = [" in source:
        return re.findall(r'"(\w+)"', source.partition("__all__ = [")[2].partition("]")[0])
    is_program = '__name__ == "__main__"' in source
    return [] if is_program else re.findall(r"^class ([A-Z]\w*)", source, re.MULTILINE)


if __name__ == "__main__":
    (release,) = (it for it in releases() if it.name == sys.argv[1][:7])
    (release.data / "surface.txt").write_text("\n".join(surface(release.source)) + "\n")
