"""Writes the man page and what shells complete, made of the help texts of the command line."""

import sys
from pathlib import Path

import shtab
from argparse_manpage.manpage import Manpage

from croncord.__main__ import NOUNS
from croncord.cli.main import DESCRIPTION, add_command
from croncord.cli.parser import Parser, add_connection_options


def whole_parser() -> Parser:
    """Return every command at once; the program itself reads only the one that it is asked for."""
    parser = Parser(prog="croncord", description=DESCRIPTION)
    parser.add_argument("--version", action="store_true", help="print the version")
    add_connection_options(parser)
    nouns = parser.add_subparsers(title="commands", metavar="COMMAND")
    for noun in NOUNS.values():
        add_command(nouns, noun)
    parser.drop_old_names()
    return parser


def write_help_files(place: Path, version: str) -> None:
    """Write `bash`, `zsh` and `croncord.1` into a directory."""
    parser = whole_parser()
    for shell in ("bash", "zsh"):
        (place / shell).write_text(shtab.complete(parser, shell), encoding="utf-8")
    about = {
        "version": version,
        "description": "distributed, highly available cron scheduler",
        "manual_title": "CronCord",
    }
    (place / "croncord.1").write_text(str(Manpage(parser, _data=about)), encoding="utf-8")


if __name__ == "__main__":
    write_help_files(Path(sys.argv[1]), sys.argv[2])
