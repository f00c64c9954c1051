"""Parses one line of shell code into its pipelines. Anything doubtful is not parsed at all."""

import re
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, NamedTuple

_LENGTH_MAX: Final = 2000
_TOKENS_MAX: Final = 200
"""Any user can write a line. This limits the time and the recursion of its analysis."""
_OPERATOR: Final = r"&&|\|\||;;|[;&|()]"
_REDIRECTION: Final = r"\d?(?:<<|[<>]&|>>|>\||<>|[<>])"
_SYMBOL: Final = {
    False: re.compile(rf"(?P<redirection>{_REDIRECTION})|(?P<operator>{_OPERATOR})"),
    True: re.compile(rf"(?P<redirection>&>>?|<<<|{_REDIRECTION})|(?P<operator>\|&|{_OPERATOR})"),
}
_SHELL_CALL: Final = re.compile(
    r"(?:(?:ba|da)?sh(?: -\w+)*|flock(?: [-\d]\S*)* \S+) -\w*c '([^']*)'"
)
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=")
_BLOCKS: Final = {"(": ")", "{": "}", "if": "fi", "for": "done", "while": "done", "until": "done"}
_DIVIDERS: Final = frozenset({"then", "elif", "else", "do"})
_LIST_ENDS: Final = frozenset({"", *_BLOCKS.values(), *_DIVIDERS})
_QUOTES: Final = {"'": "'", '"': '"', "`": "`", "$(": ")", "${": "}", "(": ")"}
_OPENING: Final = re.compile(r"""\$[({']|['"`(]""")


@dataclass
class Command:
    """A simple command, or a block whose only word is its keyword. Words keep their quotes."""

    assignments: list[str] = field(default_factory=list)
    words: list[str] = field(default_factory=list)
    word_ends: list[int] = field(default_factory=list)
    redirections: list[tuple[str, str]] = field(default_factory=list)
    parts: list[list["Pipeline"]] = field(default_factory=list)
    """The lists of a block, such as the condition and the branches of `if`."""
    start: int = 0
    end: int = 0
    has_redirections_last: bool = True

    @property
    def program(self) -> str:
        return program_name(self.words[0]) if self.words else ""

    @property
    def text(self) -> str:
        return " ".join([self.program, *self.words[1:]])

    @property
    def uses_files(self) -> bool:
        return any(target not in ("/dev/null", "1", "2") for _, target in self.redirections)

    def as_pipeline(self) -> "Pipeline":
        return Pipeline([self], is_negated=False, start=self.start, end=self.end, then=";")


class Pipeline(NamedTuple):
    commands: list[Command]
    is_negated: bool
    start: int
    end: int
    then: str
    """The operator after it; `;` at the end of a list."""


class _Token(NamedTuple):
    kind: str
    text: str
    start: int
    end: int


class _Unclear(Exception):
    """The line is invalid, or uses syntax that this parser lacks."""


def program_name(word: str) -> str:
    """Remove a system directory. A program of the same name elsewhere can be anything."""
    return re.sub(r"\A(?:/usr)?/s?bin/", "", word)


def parse(line: str, *, is_bash: bool) -> list[Pipeline]:
    """Return no pipelines if the line is unclear. Without `is_bash`, `&>` is `&` and `>`."""
    if len(line) > _LENGTH_MAX:
        return []
    try:
        parser = _Parser(line, is_bash=is_bash)
        found = parser.pipelines()
    except (_Unclear, RecursionError):
        return []
    return [] if parser.next.text else found


def inner_code(command: Command) -> list[Pipeline]:
    """Parse the code in `sh -c 'CODE'` or `flock … -c 'CODE'`, with its positions in the line."""
    found = _SHELL_CALL.fullmatch(command.text)
    if not found:
        return []
    return parse(found[1].rjust(command.word_ends[-1] - 1), is_bash=command.program == "bash")


def _tokens(line: str, *, is_bash: bool) -> Iterator[_Token]:
    at = 0
    while at < len(line) and line[at] != "#":
        start = at
        if line[at] in " \t":
            at += 1
        elif symbol := _SYMBOL[is_bash].match(line, at):
            at = symbol.end()
            yield _Token(str(symbol.lastgroup), symbol[0], start, at)
        else:
            while at < len(line) and line[at] not in " \t;&|()<>":
                at = _skip(line, at, "")
            yield _Token("word", line[start:at], start, at)
    yield _Token("end", "", at, at)


def _skip(line: str, at: int, within: str) -> int:
    """Return the end of the character, quotation or substitution at a position."""
    if line[at] == "\\" and within != "'":
        return at + 2
    opening = _OPENING.match(line, at)
    if not opening or within in ("'", "`") or (within == '"' and opening[0] in ("'", "$'", "(")):
        return at + 1
    if opening[0] == "$'":
        raise _Unclear
    at = opening.end()
    while at < len(line):
        if line[at] == _QUOTES[opening[0]]:
            return at + 1
        at = _skip(line, at, opening[0])
    raise _Unclear


class _Parser:
    def __init__(self, line: str, *, is_bash: bool) -> None:
        self._tokens = deque(islice(_tokens(line, is_bash=is_bash), _TOKENS_MAX))
        if self._tokens[-1].kind != "end":
            raise _Unclear
        self._is_bash = is_bash
        self._end = 0

    @property
    def next(self) -> _Token:
        return self._tokens[0]

    def _take(self) -> str:
        if self.next.kind == "end":
            raise _Unclear
        self._end = self.next.end
        return self._tokens.popleft().text

    def _take_if(self, *texts: str) -> str:
        return self._take() if self.next.text in texts else ""

    def pipelines(self) -> list[Pipeline]:
        found = []
        while True:
            start = self.next.start
            is_negated = bool(self._take_if("!"))
            commands = [self._command()]
            while operator := self._take_if("|", "|&"):
                if operator == "|&":
                    commands[-1].redirections.append(("2>&", "1"))
                commands.append(self._command())
            end = self._end
            then = self._take_if("&&", "||", ";", "&")
            found.append(Pipeline(commands, is_negated, start, end, then or ";"))
            if not then or (then in (";", "&") and self.next.text in _LIST_ENDS):
                return found

    def _command(self) -> Command:
        command = Command(start=self.next.start)
        if closing := _BLOCKS.get(self.next.text):
            command.words.append(self._take())
            while not command.parts or self._take_if(*_DIVIDERS):
                command.parts.append(self.pipelines())
            if self._take() != closing:
                raise _Unclear
        elif self.next.kind == "operator" or self.next.text in (*_LIST_ENDS, "case", "function"):
            raise _Unclear
        elif self._is_bash and self.next.text == "[[":
            while command.words[-1:] != ["]]"]:
                command.words.append(self._take())
        return self._with_arguments(command)

    def _with_arguments(self, command: Command) -> Command:
        while self.next.kind == "redirection" or (self.next.kind == "word" and not command.parts):
            kind = self.next.kind
            text = self._take()
            if kind == "redirection":
                if self.next.kind != "word" or text.lstrip("0123456789") == "<<":
                    raise _Unclear
                command.redirections.append((text, self._take()))
            elif not command.words and _ASSIGNMENT.match(text):
                command.assignments.append(text)
            else:
                command.words.append(text)
                command.word_ends.append(self._end)
                command.has_redirections_last = not command.redirections
        command.end = self._end
        return command
