"""Parses shell code into its pipelines, with their positions. Anything doubtful is not parsed."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

_LINE_LENGTH_MAX: Final = 2000
_DEPTH_MAX: Final = 50
"""Any user can write a line. These limit the time and the recursion of its analysis."""
_BLANKS: Final = re.compile(r"(?:[ \t]+|\\\n)*(?:#[^\n]*)?")
_NEXT: Final = re.compile(r"&&|\|\||\|&|;;&?|;&|[;&|()\n]|[^ \t\n;&|()<>]{1,10}|[<>]|")
"""An operator, or enough of a word to recognize a keyword."""
_POSIX_REDIRECTION: Final = r"\d*(?:<<-?|[<>]&|>>|>\||<>|[<>](?!\())"
_REDIRECTION: Final = {
    False: re.compile(_POSIX_REDIRECTION),
    True: re.compile(rf"&>>?|\d*<<<|(?:\{{\w+\}})?{_POSIX_REDIRECTION}"),
}
_WORD_END: Final = " \t\n;&|()<>"
_PLAIN: Final = re.compile(r"""[^ \t\n;&|()<>\\'"`$}]+|\\.|'[^']*'""", re.DOTALL)
_PLAIN_IN_QUOTES: Final = re.compile(r'[^\\"`$]+|\\.', re.DOTALL)
_ESCAPED_TEXT: Final = re.compile(r"\$'(?:[^'\\]|\\.|(?!))*+'", re.DOTALL)
_BACKQUOTED: Final = re.compile(r"`(?:[^`\\]|\\.|(?!))*+`", re.DOTALL)
_BACKQUOTE_ESCAPE: Final = re.compile(r"""\\[`"\\$]""")
_FUNCTION_PARENTHESES: Final = re.compile(r"\([ \t]*\)")
_SHELL_CALL: Final = re.compile(
    r"""(?:(?:ba|da)?sh(?: -\w+)*|flock(?: [-\d]\S*)* \S+) -\w*c ('[^']*'|"[^"\\`]*")"""
)
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*(?:\[.*?\])?\+?=")
LOOPS: Final = ("for", "select", "while", "until")
_BLOCKS: Final = {"(": ")", "{": "}", "if": "fi", **dict.fromkeys(LOOPS, "done")}
_DIVIDERS: Final = frozenset({"then", "elif", "else", "do"})
_BRANCH_ENDS: Final = (";;", ";&", ";;&")
_LIST_ENDS: Final = frozenset({"", "esac", *_BLOCKS.values(), *_DIVIDERS, *_BRANCH_ENDS})


class Substitution(NamedTuple):
    """The code in `$(…)`, in backquotes or in `<(…)`."""

    start: int
    pipelines: list["Pipeline"]


@dataclass
class Command:
    """A simple command, or a block whose first word is its keyword. Words keep their quotes.

    The definition of a function has the words `function NAME`.
    """

    assignments: list[str] = field(default_factory=list)
    words: list[str] = field(default_factory=list)
    word_ends: list[int] = field(default_factory=list)
    redirections: list[tuple[str, str]] = field(default_factory=list)
    parts: list[list["Pipeline"]] = field(default_factory=list)
    """The lists of a block, such as the condition and the branches of `if`."""
    substitutions: list[Substitution] = field(default_factory=list)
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

    @property
    def conditions(self) -> list[list["Pipeline"]]:
        """The lists of a block that decide which of its bodies run."""
        if self.program == "if":  # conditions and branches alternate, and `else` has no condition
            return self.parts[:-1:2]
        return self.parts[:-1] if self.program in LOOPS else []

    @property
    def bodies(self) -> list[list["Pipeline"]]:
        if self.program == "if":
            return [*self.parts[1:-1:2], *self.parts[-1:]]
        return self.parts if self.program == "case" else self.parts[-1:]

    def as_pipeline(self) -> "Pipeline":
        return Pipeline([self], is_negated=False, start=self.start, end=self.end, then=";")


class Pipeline(NamedTuple):
    commands: list[Command]
    is_negated: bool
    start: int
    end: int
    then: str
    """The operator after it; `;` at the end of a line or list."""


class Insertions:
    """Text to add to parsed code. Texts for the same position keep their order."""

    def __init__(self) -> None:
        self._texts: list[tuple[int, str]] = []
        self._quotes: list[str] = []

    @contextmanager
    def within(self, quote: str) -> Iterator[None]:
        """Add to quoted code meanwhile. The texts must have no single quotes."""
        self._quotes.append(quote)
        yield
        self._quotes.pop()

    def add(self, position: int, text: str) -> None:
        if '"' in self._quotes:
            text = re.sub(r"""(?=["$`\\])""", r"\\", text)
        self._texts.append((position, text))

    @contextmanager
    def around(self, start: int, before: str, end: int, after: str) -> Iterator[None]:
        """Enclose a part of the code, with all that is added to it meanwhile."""
        self.add(start, before)
        yield
        self.add(end, after)

    def into(self, code: str) -> str:
        pieces = []
        done = 0
        for position, text in sorted(self._texts, key=lambda it: it[0]):
            pieces += [code[done:position], text]
            done = position
        return "".join([*pieces, code[done:]])


class _Unclear(Exception):
    """The code is invalid, or uses syntax that this parser lacks."""


def program_name(word: str) -> str:
    """Remove a system directory. A program of the same name elsewhere can be anything."""
    if not word.startswith("/"):
        return word
    return re.sub(r"\A(?:/usr)?/s?bin/", "", word)


def parse(line: str, *, is_bash: bool) -> list[Pipeline]:
    """Return no pipelines if the line is unclear. Without `is_bash`, `&>` is `&` and `>`."""
    if len(line) > _LINE_LENGTH_MAX:
        return []
    return _Parser(line, is_bash=is_bash).whole()


def parse_script(script: str) -> tuple[list[Pipeline], bool]:
    """Return the statements of a bash script before any unclear one, and whether they are all."""
    parser = _Parser(script, is_bash=True, knows_time=True)
    found: list[Pipeline] = []
    with suppress(_Unclear):
        for statement in parser.statements():
            found += statement
        return found, parser.is_at_end
    return found, False


def inner_code(command: Command) -> list[Pipeline]:
    """Parse the code in `sh -c 'CODE'` or `flock … -c 'CODE'`, with its positions in the line."""
    found = _SHELL_CALL.fullmatch(command.text)
    if not found:
        return []
    return parse(found[1][1:-1].rjust(command.word_ends[-1] - 1), is_bash=command.program == "bash")


def all_commands(pipelines: list[Pipeline]) -> Iterator[Command]:
    """Yield the commands, also those in blocks and substitutions."""
    for pipeline in pipelines:
        for command in pipeline.commands:
            yield command
            for part in (*command.parts, *(it.pipelines for it in command.substitutions)):
                yield from all_commands(part)


class _Parser:
    def __init__(self, code: str, *, is_bash: bool, knows_time: bool = False) -> None:
        self._code = code
        self._knows_time = knows_time
        self._is_bash = is_bash
        self._at = 0
        self._limit = len(code)
        """The end of the code, or of the backquotes in which the parser is."""
        self._end = 0
        """The end of the last word or operator."""
        self._depth = 0
        self._documents: list[str] = []
        """Patterns for the last lines of the here-documents that begin at the next newline."""

    @property
    def is_at_end(self) -> bool:
        return not self._next()

    def whole(self) -> list[Pipeline]:
        with suppress(_Unclear):
            found = self._list()
            if self.is_at_end:
                return found
        return []

    def statements(self) -> Iterator[list[Pipeline]]:
        """Yield each run of pipelines that `&&` and `||` connect, until the list ends."""
        self._skip_newlines()
        while self._next() not in _LIST_ENDS:
            statement = [self._pipeline()]
            while statement[-1].then in ("&&", "||"):
                self._skip_newlines()
                statement.append(self._pipeline())
            yield statement
            self._skip_newlines()

    def _list(self) -> list[Pipeline]:
        with self._nested():
            return [it for statement in self.statements() for it in statement]

    def _part(self) -> list[Pipeline]:
        if found := self._list():
            return found
        raise _Unclear

    def _pipeline(self) -> Pipeline:
        self._next()
        start = self._at
        # In a line, it is a program, as it is for most shells.
        if self._knows_time and self._take_if("time"):
            self._take_if("-p")
        is_negated = bool(self._take_if("!"))
        commands = [self._command()]
        while operator := self._take_if("|", "|&"):
            if operator == "|&":
                commands[-1].redirections.append(("2>&", "1"))
            self._skip_newlines()
            commands.append(self._command())
        end = self._end
        then = self._take_if("&&", "||", ";", "&")
        if not then and self._next() != "\n" and self._next() not in _LIST_ENDS:
            raise _Unclear
        return Pipeline(commands, is_negated, start, end, then or ";")

    def _command(self) -> Command:
        first = self._next()
        command = Command(start=self._at)
        if first in _LIST_ENDS or first == "coproc":
            raise _Unclear
        if self._is_bash and self._is_at("(("):
            self._add_arithmetic(command)
        elif first in _BLOCKS:
            self._add_block(command)
        elif first == "case":
            self._add_case(command)
        elif self._is_bash and self._take_if("function"):
            return self._function(command, self._word(command))
        elif self._is_bash and first == "[[":
            self._add_test(command)
        self._add_arguments(command)
        if len(command.words) == 1 and self._match(_FUNCTION_PARENTHESES):
            return self._function(command, command.words[0])
        if self._end <= command.start:
            raise _Unclear
        command.end = self._end
        return command

    def _add_block(self, block: Command) -> None:
        keyword = self._next()
        block.words.append(self._take_if(keyword))
        if keyword in ("for", "select"):
            self._skip_loop_items(block)
        else:
            block.parts.append(self._part())
        while self._take_if(*_DIVIDERS):
            block.parts.append(self._part())
        self._expect(_BLOCKS[keyword])

    def _skip_loop_items(self, loop: Command) -> None:
        self._next()
        if self._is_at("(("):
            self._skip_parentheses(loop)
        else:
            self._word(loop)
        self._skip_newlines()
        if self._take_if("in"):
            while self._next() not in (";", "\n"):
                self._word(loop)
        self._take_if(";")
        self._skip_newlines()

    def _add_case(self, block: Command) -> None:
        block.words.append(self._take_if("case"))
        self._word(block)
        self._skip_newlines()
        self._expect("in")
        self._skip_newlines()
        while not self._take_if("esac"):
            self._take_if("(")
            self._word(block)
            while self._take_if("|"):
                self._word(block)
            self._expect(")")
            if branch := self._list():
                block.parts.append(branch)
            self._take_if(*_BRANCH_ENDS)
            self._skip_newlines()

    def _function(self, definition: Command, name: str) -> Command:
        self._next()
        self._skip(_FUNCTION_PARENTHESES)
        self._skip_newlines()
        with self._nested():
            definition.parts.append([self._command().as_pipeline()])
        definition.words = ["function", name]
        definition.end = self._end
        return definition

    def _add_arithmetic(self, command: Command) -> None:
        self._skip_parentheses(command)
        self._end = self._at
        command.words = ["((", self._code[command.start + 2 : self._at]]
        command.word_ends = [command.start + 2, self._at]

    def _add_test(self, command: Command) -> None:
        while command.words[-1:] != ["]]"]:
            self._skip_newlines()
            operator = self._take_if("&&", "||", *"()<>|")
            command.words.append(operator or self._word(command))
            command.word_ends.append(self._end)

    def _add_arguments(self, command: Command) -> None:
        while self._next():
            if operator := self._skip(_REDIRECTION[self._is_bash]):
                self._add_redirection(command, operator)
                continue
            is_word = self._code[self._at] not in _WORD_END or self._is_at("<(", ">(")
            if command.parts or not is_word:
                return
            word = self._word(command)
            if not command.words and _ASSIGNMENT.match(word):
                command.assignments.append(word)
                continue
            command.words.append(word)
            command.word_ends.append(self._end)
            command.has_redirections_last = not command.redirections

    def _add_redirection(self, command: Command, operator: str) -> None:
        target = self._word(command)
        command.redirections.append((operator, target))
        kind = operator.lstrip("0123456789")
        if kind in ("<<", "<<-"):
            indent = "\t*" if kind == "<<-" else ""
            self._documents.append(indent + re.escape(re.sub(r"""['"\\]""", "", target)))

    def _word(self, owner: Command) -> str:
        self._next()
        start = self._at
        while self._at < self._limit:
            if self._is_bash and self._is_at("<(", ">("):
                self._add_substitution(owner)
            elif self._is_at("(") and self._opens_list_in_word(start):
                self._skip_parentheses(owner, has_comments=self._code[self._at - 1] == "=")
            elif self._code[self._at] in _WORD_END:
                break
            else:
                self._skip_piece(owner)
        if self._at == start:
            raise _Unclear
        self._end = self._at
        return self._code[start : self._at]

    def _opens_list_in_word(self, start: int) -> bool:
        """Whether a parenthesis begins an array, as in `a=(1 2)`, or a pattern such as `@(a|b)`."""
        return self._is_bash and self._at > start and self._code[self._at - 1] in "=?*+@!"

    def _skip_piece(self, owner: Command) -> None:
        """Pass a quotation, an expansion or some other characters."""
        if self._skip(_PLAIN) or self._skip(_ESCAPED_TEXT):
            return
        if self._is_at("'", "\\"):
            raise _Unclear
        if not self._is_at('"'):
            self._skip_expansion(owner)
            return
        self._at += 1
        while not self._is_at('"'):
            if not self._skip(_PLAIN_IN_QUOTES):
                self._skip_expansion(owner)
        self._at += 1

    def _skip_expansion(self, owner: Command) -> None:
        """Pass an expansion, or else one character."""
        if self._at >= self._limit:
            raise _Unclear
        if self._is_at("$(("):
            self._at += 1
            self._skip_parentheses(owner)
        elif self._is_at("$("):
            self._add_substitution(owner)
        elif self._is_at("`"):
            self._add_backquoted(owner)
        elif self._is_at("${"):
            self._at += 2
            with self._nested():
                while not self._is_at("}"):
                    self._skip_piece(owner)
            self._at += 1
        else:
            self._at += 2 if self._is_at("$$") else 1

    def _skip_parentheses(self, owner: Command, *, has_comments: bool = False) -> None:
        self._at += 1
        with self._nested():
            while not self._is_at(")"):
                if self._is_at("("):
                    self._skip_parentheses(owner)
                elif has_comments and self._is_at(" ", "\t", "\n"):
                    self._at += 1
                    self._skip(_BLANKS)
                else:
                    self._skip_piece(owner)
        self._at += 1

    def _add_substitution(self, owner: Command) -> None:
        self._at += 2
        owner.substitutions.append(self._substitution())
        self._expect(")")

    def _add_backquoted(self, owner: Command) -> None:
        quoted = self._match(_BACKQUOTED)
        if not quoted:
            raise _Unclear
        # The shell removes such backslashes before it parses the code.
        if not _BACKQUOTE_ESCAPE.search(quoted[0]):
            limit = self._limit
            self._at += 1
            self._limit = quoted.end() - 1
            owner.substitutions.append(self._substitution())
            if not self.is_at_end:
                raise _Unclear
            self._limit = limit
        self._at = quoted.end()

    def _substitution(self) -> Substitution:
        outer_documents = self._documents
        self._documents = []
        found = Substitution(self._at, self._list())
        if self._documents:
            raise _Unclear
        self._documents = outer_documents
        return found

    def _skip_newlines(self) -> None:
        while self._next() == "\n":
            self._at += 1
            for pattern in self._documents:
                last_line = re.compile(f"^{pattern}$", re.MULTILINE)
                found = last_line.search(self._code, self._at, self._limit)
                if not found:
                    raise _Unclear
                self._at = found.end()
            self._documents = []

    def _next(self) -> str:
        """Pass blanks and a comment, and return the next operator or keyword; empty at the end."""
        self._skip(_BLANKS)
        found = self._match(_NEXT)
        return found[0] if found else ""

    def _take_if(self, *texts: str) -> str:
        text = self._next()
        if text not in texts:
            return ""
        self._at += len(text)
        self._end = self._at
        return text

    def _expect(self, text: str) -> None:
        if not self._take_if(text):
            raise _Unclear

    def _is_at(self, *texts: str) -> bool:
        return self._code.startswith(texts, self._at, self._limit)

    def _match(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        return pattern.match(self._code, self._at, self._limit)

    def _skip(self, pattern: re.Pattern[str]) -> str:
        found = self._match(pattern)
        if not found:
            return ""
        self._at = found.end()
        return found[0]

    @contextmanager
    def _nested(self) -> Iterator[None]:
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise _Unclear
        yield
        self._depth -= 1
