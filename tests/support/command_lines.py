"""Lines of documents and help that show the `croncord` command, held against the real command line."""

import re
import shlex
import subprocess
from functools import cache
from itertools import takewhile

from croncord.__main__ import NOUNS
from croncord.cli.main import noun_parser, root_parser

_ENDS = {"|", "||", "&&", ";", "&"}
_REDIRECTIONS = {">", "<<"}
_parser_of = cache(noun_parser)


def commands_in(line):
    """Return the words after each `croncord` of a line, as a shell would take it apart."""
    if not re.search(r"(^|\s)croncord\s", line):
        return []
    line = re.sub(r"\$\((date -I[^)]*)\)", lambda found: _output_of(found[1]), line)
    words = shlex.shlex(line, posix=True, punctuation_chars=True)
    words.whitespace_split = True
    found = []
    command = []
    for word in [*words, ";"]:
        if word not in _ENDS:
            command.append(word)
            continue
        while command and re.match(r"[A-Z_]+=", command[0]):
            command.pop(0)
        if command[:1] == ["croncord"]:
            found.append(list(takewhile(lambda it: it not in _REDIRECTIONS, command[1:])))
        command = []
    return found


def _output_of(command):
    return subprocess.check_output(shlex.split(command), text=True).strip()


def is_refused(words):
    """Whether the command line does not take these words."""
    try:
        noun = root_parser(NOUNS).parse_args(words).noun
        _parser_of(NOUNS[noun[0]]).parse_args(noun)
    except SystemExit as end:
        return end.code != 0
    return False
