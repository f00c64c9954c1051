"""Static checks of a script: interpreter, line endings and likely mistakes."""

import re
from typing import Literal, NamedTuple

from croncord.domain.jobs.validation import tidy_script

Language = Literal["bash", "sh", "python", ""]

_LANGUAGES: dict[str, Language] = {"bash": "bash", "sh": "sh", "dash": "sh"}
_PYTHON = re.compile(r"python(3(\.\d+)?)?")
_BOM = "\ufeff"


class ScriptFacts(NamedTuple):
    """Result of the static checks. Findings are warnings and never prevent saving."""

    interpreter: str
    language: Language
    """The syntax check to use; empty if a check would have to run the script."""
    lines: int
    line_ends: Literal["lf", "crlf", "mixed"]
    findings: list[tuple[int, str]]
    """Pairs of 1-based line number and message."""


def script_facts(text: str, *, in_container: bool = False) -> ScriptFacts:
    """Check a script as it was submitted, before normalization."""
    crlf, lf = text.count("\r\n"), text.count("\n")
    line_ends: Literal["lf", "crlf", "mixed"] = (
        "lf" if not crlf else "crlf" if crlf == lf else "mixed"
    )
    tidy = tidy_script(text)
    findings: list[tuple[int, str]] = []
    if text.startswith(_BOM):
        findings.append((1, "the byte order mark (BOM) at the start of the script will be removed"))
    if line_ends == "crlf":
        findings.append((1, "Windows line endings (CRLF) will be converted to LF"))
    first = tidy.partition("\n")[0]
    interpreter = "/bin/sh" if in_container else "/bin/bash"
    language = _language(interpreter)
    if first.startswith("#!"):
        interpreter = first[2:].strip(" \t")
        language = _language(interpreter)
        findings += [(1, finding) for finding in _shebang_findings(first)]
    elif re.match(r"\s+#!", tidy):
        where = tidy[: tidy.index("#!")].count("\n") + 1
        message = (
            "the shebang (`#!`) is ignored because it is not at the very start of the script; "
            f"{interpreter} will be used"
        )
        findings.append((where, message))
    if line_ends == "mixed" and not first.endswith("\r"):
        where = tidy.count("\n", 0, tidy.index("\r\n")) + 1
        findings.append(
            (where, "the script mixes CRLF and LF line endings; they will not be converted")
        )
    if in_container and language != "bash":
        language = ""  # the image's sh or Python may accept syntax that this host's rejects
    lines = tidy.count("\n") + (not tidy.endswith("\n") and tidy != "")
    return ScriptFacts(interpreter, language, lines, line_ends, findings)


def _language(interpreter: str) -> Language:
    words = interpreter.split()
    if words and words[0].rpartition("/")[2] == "env":
        words = [word for word in words[1:] if not word.startswith("-") and "=" not in word]
    program = words[0].rpartition("/")[2] if words else ""
    return "python" if _PYTHON.fullmatch(program) else _LANGUAGES.get(program, "")


def _shebang_findings(line: str) -> list[str]:
    interpreter = line[2:].strip(" \t")
    if not interpreter.strip():
        return ["the shebang (`#!`) line does not specify an interpreter"]
    if interpreter.endswith("\r"):
        return [
            (
                "the shebang (`#!`) line ends with CRLF; all line endings are converted to LF when "
                "the script runs"
            )
        ]
    if not interpreter.startswith("/"):
        return ["the interpreter in the shebang (`#!`) line must be an absolute path"]
    words = interpreter.split()
    if words[0].endswith("/env") and len(words) > 2 and not words[1].startswith("-"):
        return [
            "in a shebang (`#!`) line, Linux passes everything after `env` as one argument; use `env -S`"
        ]
    return []
