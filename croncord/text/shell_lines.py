"""What is certain about the lines of a shell script without a shell's parser."""

import re
from collections.abc import Iterator
from typing import Final

SHELLS: Final = frozenset({"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"})
"""They share the syntax of sh, and `exec <<'WORD'` gives a script its input, byte for byte."""
_HEAD_CHARACTERS: Final = 8192
LAST_COMMAND: Final = re.compile(
    r"""
    ^ (?: exec\ +[^\s<>\d&{].*  # but not a redirection
        | (?: ["':/] | eval\ ) .* \bexec\b .*  # hidden from another language
        | (?: [^\s\#] .* ;\ ? )? exit (?: \ [^\s;]+ )? (?: \ +\#.* )?
      ) $
    """,
    re.MULTILINE | re.VERBOSE,
)
"""Matches an unindented line that ends the shell."""
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|(?:^|\s)#.*""")
_CONTINUES: Final = re.compile(r"""["'`]|<<""")
_PIECE: Final = re.compile(
    r"""
    (?P<blank> (?<![^\s;]) \#[^\n]* | \\(?=\n) )
    | (?P<newline> \n )
    | <<-? \ * ["'\\]? (?P<document> [A-Za-z_]\w* ) ["']?
    | <<< | \\. | '[^']*'? | "(?:\\.|[^"\\])*"? | [^\n\\'"<\#]+ | .
    """,
    re.DOTALL | re.VERBOSE,
)
_VARIABLE: Final = r"\$\w|\$\{[A-Za-z_]\w*\}"
_WORD: Final = rf"""(?:[\w./=:@%+,*~-]|{_VARIABLE}|'[^']*'|"(?:[^"`$\\]|{_VARIABLE})*")+"""
_KEYWORD: Final = (
    r"(?:if|then|el(?:se|if)|fi|for|in|do|done|while|until|case|esac|select|function|time|coproc)\b"
)
_COMMAND: Final = rf"(?!{_KEYWORD}){_WORD}(?: +(?:(?:2?>>?|<) ?)?{_WORD}| +2>&1)*"
_PLAIN_LINE: Final = re.compile(
    rf"#.*|(?:{_COMMAND}(?:(?: (?:&&|\|\|?)|;) {_COMMAND})*)?", re.ASCII
)


def has_only_plain_commands(script: str) -> bool:
    """Whether each line is a comment or a list of simple commands, and so has valid syntax."""
    return len(script) <= _HEAD_CHARACTERS and all(map(_PLAIN_LINE.fullmatch, script.split("\n")))


def leading_lines(script: str) -> Iterator[tuple[int, str]]:
    """Yield numbered lines until a here-document or multi-line string begins, or the shell ends."""
    for number, line in enumerate(script[:_HEAD_CHARACTERS].split("\n"), start=1):
        if LAST_COMMAND.match(line):
            return
        yield number, line
        if _CONTINUES.search(_QUOTED.sub("", line)):
            return


def statements(script: str) -> list[tuple[int, str]]:
    """Return the numbered lines with their continuations, without comments and here-documents.

    The part of a long script that is not read is represented by `:`.
    """
    head = script[:_HEAD_CHARACTERS] + "\n"
    found: list[tuple[int, str]] = []
    documents: list[str] = []
    text = ""
    start = 0
    at = 0
    while piece := _PIECE.match(head, at):
        at = piece.end()
        if piece["document"]:
            documents.append(piece["document"])
        elif piece["newline"] and not _is_continued(text, head, piece.start()):
            if text.strip():
                found.append((head.count("\n", 0, start) + 1, text))
            start = at = _after_documents(head, at, documents)
            text = ""
            documents = []
        elif not piece["blank"]:
            text += piece[0]
    return found if len(script) <= _HEAD_CHARACTERS else [*found[:-1], (0, ":")]


def _is_continued(text: str, head: str, newline: int) -> bool:
    return head[newline - 1 : newline] == "\\" or text.rstrip().endswith(("|", "&&"))


def _after_documents(head: str, at: int, words: list[str]) -> int:
    for word in words:
        end = re.compile(rf"^\t*{word}\n", re.MULTILINE).search(head, at)
        at = end.end() if end else len(head)
    return at
