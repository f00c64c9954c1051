"""Writes the man page and what shells complete, made of the help texts of the command line."""

import sys
from pathlib import Path

from argparse_manpage.manpage import Manpage

from croncord.__main__ import NOUNS
from croncord.cli.completion import SHELLS, completion_script
from croncord.cli.main import whole_parser


def write_help_files(place: Path, version: str) -> None:
    """Write `bash`, `zsh`, `fish` and `croncord.1` into a directory."""
    parser = whole_parser(NOUNS)
    for shell in SHELLS:
        (place / shell).write_text(completion_script(shell), encoding="utf-8")
    about = {
        "version": version,
        "description": "distributed, highly available cron scheduler",
        "manual_title": "CronCord",
    }
    (place / "croncord.1").write_text(str(Manpage(parser, _data=about)), encoding="utf-8")


if __name__ == "__main__":
    write_help_files(Path(sys.argv[1]), sys.argv[2])
