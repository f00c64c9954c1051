"""Static checks of a script and its variables: interpreter, line endings and likely mistakes."""

import re
import sys
from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

from croncord.domain.jobs.field_table import LOG_TEXTS
from croncord.domain.jobs.imported_lines import crontab_line
from croncord.domain.model import JobSpec
from croncord.domain.runs.record import Execution
from croncord.operations.job_plans import ABOUT_VARIABLE
from croncord.protocol.script_syntax import Finding, Language
from croncord.text.crontab_line import CrontabLine
from croncord.text.exit_status.pipes import HiddenFailure, hidden_failure, hidden_in_quotes
from croncord.text.exit_status.work_result import is_readable
from croncord.text.script_text import normalization_notes, normalize_script
from croncord.text.shell_lines import LAST_COMMAND, SHELLS, leading_lines, statements
from croncord.text.shell_parser import parse

_LANGUAGES: Final[dict[str, Language]] = {"bash": "bash", "sh": "sh", "dash": "sh"}
_PYTHON: Final = re.compile(r"python(?:3(?:\.(\d{1,3}))?)?")
_SHEBANG: Final = re.compile(r"\s*#! ?/")
_OTHER_LANGUAGES: Final = (
    (
        "Python",
        "python3",
        re.compile(
            r"import (?![\w.]+\.(?:png|jpe?g)$)[\w.]+(?: as \w+|(?:, ?[\w.]+)*)$"  # not ImageMagick
            r"|from [\w.]+ import |def \w+\(.*:$|class \w+(?:\(.*\))?:$|print\([^)]|if __name__ "
            r'|"""'
        ),
    ),
    (
        "JavaScript",
        "node",
        re.compile(r"(?:const|var) [\w{}, ]+ = |console\.log\(|import .* from ['\"]|.use strict."),
    ),
    ("Perl", "perl", re.compile(r"use (?:strict|warnings);|my [$@%]\w+ =")),
    ("PHP", "php", re.compile(r"<\?php")),
    ("Ruby", "ruby", re.compile(r"(?:require|require_relative|puts) ['\"]")),
)
_REFERENCE: Final = re.compile(r"\$(?:\{([A-Za-z_]\w*)(?::?[-+=][^${}]*)?\}|([A-Za-z_]\w*))")
_WHOLE_WORD: Final = re.compile(r"(?<![^\s:/=])\$[A-Z][A-Z0-9_]+(?![^\s:/@])")
_USUAL_VARIABLE: Final = re.compile(
    r"(?:PYTHON|LD_LIBRARY_)?PATH|HOME|USER|LOGNAME|HOSTNAME|PWD|TMPDIR|CRONCORD_\w{1,64}"
)
_URL_CALL_OF_0_5: Final = "status=$(curl --disable --silent --show-error --globoff --compressed"
"""That release replaced variables only in headers."""
_QUOTED_URL_OR_BODY: Final = re.compile(r"^(?:url|body)=(?:\$?'[^']*'|\\')+", re.MULTILINE)
_STRING: Final = re.compile(r"""'[^']*'?|"[^"]*"?""")
_STRAY_RETURN: Final = "a carriage return (CR) does not end this line. If it should, save the script with LF line endings"
_STDOUT_TO_FILE: Final = re.compile(r"(?<![02-9>])>>? *(?!/dev/std|/proc/)[\w/~$.\"']")
_STDOUT_TO_LOG: Final = re.compile(
    r"(?<![02-9])>> *(?!/dev/std|/proc/)[\w/~$.\"']|\|[&( {]*(?:/\S+/)?(?:logger|systemd-cat|mailx?|sendmail)\b"
)
_MOVES_STDERR: Final = re.compile(r"2>|&>|\|&")
_EXPANDED_BY_SHELLS: Final = ("BASH_ENV", "ENV", "PS1", "PS4")


class ScriptFacts(NamedTuple):
    """Result of the static checks. Findings are warnings and never prevent saving."""

    interpreter: str
    language: Language | None
    """The syntax check to use, if one can judge the script."""
    lines: int
    line_ends: Literal["lf", "crlf", "mixed"]
    notes: list[Finding]
    """Remarks on the byte order mark and line endings, which only the editor shows."""
    findings: list[Finding]
    """The reasons why the script cannot work."""


def script_facts(
    text: str, *, in_container: bool = False, line: CrontabLine | None = None
) -> ScriptFacts:
    """Check a script as it was submitted, before normalization.

    The syntax of a shell script for a container is checked with bash; that of Python in a container is
    not checked. `line` is the crontab line that the script stores.
    """
    script = normalize_script(text)
    first = script.partition("\n")[0]
    interpreter = _interpreter(script, in_container=in_container)
    findings = [(1, _STRAY_RETURN)] if "\r" in _STRING.sub("", first) else []
    if has_shebang := first.startswith("#!"):
        findings += [(1, it) for it in _shebang_findings(interpreter)]
    language = _language(interpreter)
    # In a script for the wrong interpreter, syntax errors would hide the cause.
    if language and (later := _later_shebang(script)):
        number, wanted = later
        if not has_shebang:
            message = (
                "the shebang (`#!`) is ignored because it is not at the very start of the script, "
                f"so {interpreter} runs it. Remove the text before it"
            )
            findings.append((number, message))
        if not _can_run(language, _language(wanted)):
            if has_shebang:
                message = (
                    f"this second shebang (`#!`) is ignored, so {interpreter[:100]} runs the "
                    f"script. To use {wanted[:100]}, remove the lines above it"
                )
                findings.append((number, message))
            language = None
    elif not has_shebang and (other := other_language(script, interpreter, lines=1)):
        findings.append(other)
        language = None
    is_misread = language is None and _language(interpreter) is not None
    if not is_misread and (hidden := _hidden_failure(script, line)):
        findings.append((hidden.line, f"{hidden.cause}. {hidden.advice}"))
    if in_container and language:
        # The image's sh may be bash, and its Python may have any version.
        language = None if language == "python" else "bash"
    lines = script.count("\n") + (not script.endswith("\n") and script != "")
    notes = [(1, note) for note in normalization_notes(text)]
    return ScriptFacts(interpreter, language, lines, _line_ends(text), notes, findings)


def _line_ends(text: str) -> Literal["lf", "crlf", "mixed"]:
    if "\r\n" not in text:
        return "lf"
    return "crlf" if text.count("\r\n") == text.count("\n") else "mixed"


def false_success_causes(spec: JobSpec) -> Iterator[tuple[str, str]]:
    """Yield each cause, with its remedy, for which a stored script can succeed without its work."""
    script = normalize_script(spec.script)
    if _sends_variable_name(spec):
        yield (
            "the script sends the text `${NAME}` in its URL or body, not the variable's value",
            "Write the script again with Call a URL in the job form.",
        )
    if hidden := _hidden_failure(script, crontab_line(spec)):
        yield hidden.cause, f"{hidden.advice}."


def _sends_variable_name(spec: JobSpec) -> bool:
    request, is_old_call, _ = spec.script.partition(_URL_CALL_OF_0_5)
    if not is_old_call:
        return False
    literals = " ".join(_QUOTED_URL_OR_BODY.findall(request))
    return any(f"${{{it}}}" in literals for it in _defined_variables(spec))


def _interpreter(script: str, *, in_container: bool) -> str:
    if script.startswith("#!"):
        return script.partition("\n")[0][2:].strip(" \t")
    return "/bin/sh" if in_container else "/bin/bash"


def _program(interpreter: str) -> str:
    words = interpreter.split()
    if words and words[0].rpartition("/")[2] == "env":
        words = [word for word in words[1:] if not word.startswith("-") and "=" not in word]
    return words[0].rpartition("/")[2] if words else ""


def _language(interpreter: str) -> Language | None:
    program = _program(interpreter)
    if python := _PYTHON.fullmatch(program):
        return "python" if int(python[1] or 0) <= sys.version_info.minor else None
    return _LANGUAGES.get(program)


def _can_run(language: Language, wanted: Language | None) -> bool:
    return language == wanted or (language, wanted) == ("bash", "sh")


def _later_shebang(script: str) -> tuple[int, str] | None:
    """Return the line and the interpreter of the last shebang that is not at the very start."""
    found = None
    if script.find("#!", 1) > 0:
        for number, line in leading_lines(script):
            if _SHEBANG.match(line) and (number > 1 or not line.startswith("#!")):
                found = number, line.strip()[2:].strip()
    return found


def _hidden_failure(script: str, line: CrontabLine | None) -> HiddenFailure | None:
    if not script.startswith("#!"):
        return None
    if line and is_readable(line.command, line.shell):
        return hidden_in_quotes(line.command)
    shell = _program(_interpreter(script, in_container=False))
    if shell not in SHELLS:
        return None
    return hidden_failure(script, has_pipefail=shell not in ("sh", "dash"))


def other_language(script: str, interpreter: str, *, lines: int) -> Finding | None:
    """Look for a statement of another language in that many lines of code of a shell script."""
    for number, line in leading_lines(script):
        if line.lstrip()[:1] in ("", "#"):
            continue
        for name, program, statement in _OTHER_LANGUAGES:
            # A polyglot can begin with a Python string that holds shell commands.
            if statement.match(line) and not (line[0] == '"' and LAST_COMMAND.search(script)):
                return number, (
                    f"this looks like {name}, but {interpreter[:100]} runs the script. Make "
                    f"`#!/usr/bin/env {program}` its first line"
                )
        lines -= 1
        if not lines:
            break
    return None


def _shebang_findings(interpreter: str) -> list[str]:
    if not interpreter.strip():
        return ["the shebang (`#!`) line does not specify an interpreter"]
    if not interpreter.startswith("/"):
        return ["the interpreter in the shebang (`#!`) line must be an absolute path"]
    words = interpreter.split()
    if words[0].endswith("/env") and len(words) > 2 and not words[1].startswith("-"):
        return [
            "in a shebang (`#!`) line, Linux passes everything after `env` as one argument; use `env -S`"
        ]
    return []


def variable_warnings(spec: JobSpec) -> Iterator[str]:
    """Warn of variables that refer to others. A value can be a password, so none is quoted."""
    defined = _defined_variables(spec)
    for name, value in spec.environment.items():
        if name in _EXPANDED_BY_SHELLS or not (reference := _reference_in(value, defined)):
            continue
        step = "Write the full value"
        if reference == "$PATH" and not spec.container.image:
            step = f"Replace $PATH with {Execution().path}"
        yield (
            f"{ABOUT_VARIABLE}{name} contains {reference}, which is not expanded: the script gets "
            f"that text as it is. {step}, or set {name} in the script."
        )


def log_text_warnings(spec: JobSpec) -> Iterator[str]:
    """Warn if the script's messages never reach its log, as with many cron lines.

    That is the case if its last command sends them to a log file, to `logger` or to `mail`.
    """
    names = [name for name in LOG_TEXTS if getattr(spec, name)]
    if not names or _program(_interpreter(spec.script, in_container=False)) not in SHELLS:
        return
    if _redirects_messages(spec.script):
        yield (
            f"The script redirects its output, so {' and '.join(names)} cannot find a text in it. "
            "Remove the redirection, or end the command with `2>&1 | tee -a FILE`."
        )


def _redirects_messages(script: str) -> bool:
    """Judge `exec` and the last command. Earlier ones are often tests that are silenced on purpose."""
    lines = [text.replace("\n", " ") for _, text in statements(script)]
    if not lines:
        return False
    candidates = [it for it in lines if it.lstrip().startswith("exec ")]
    candidates.append(_last_command(lines[-1]))
    # Not the parsed redirections: an import or an adoption can put the command in quotes.
    if any(map(_STDOUT_TO_LOG.search, candidates)):
        return True
    # `dump > FILE` alone stores data, and its errors still reach the log.
    return any(_STDOUT_TO_FILE.search(it) and _MOVES_STDERR.search(it) for it in candidates)


def _last_command(line: str) -> str:
    """Return the last pipeline before any `exit`, or the whole line if it is unclear."""
    pipelines = [it for it in parse(line, is_bash=True) if it.commands[0].program != "exit"]
    return line[pipelines[-1].start :] if pipelines else line


def _defined_variables(spec: JobSpec) -> set[str]:
    return {*spec.environment, *spec.secrets, *(it.name for it in spec.parameters)}


def _reference_in(value: str, defined: set[str]) -> str:
    found = _REFERENCE.findall(value)
    for name in map("".join, found):
        if name in defined or _USUAL_VARIABLE.fullmatch(name):
            return f"${name}"
    if any(in_braces for in_braces, _ in found) or _WHOLE_WORD.search(value):
        return "a reference to another variable"
    return ""
