"""argparse helpers: a parser with suggestions, subcommands with examples, argument types."""

import argparse
import re
import sys
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NoReturn, Protocol, TypeVar

from croncord.cli.command_tree import Rejected, current_names, options_of, verbs_of
from croncord.cli.hints import argument_hint, options_hint
from croncord.net.addresses import DEFAULT_URL
from croncord.text.parsing import parse_bytes, parse_list, parse_pair, parse_seconds

Handler = Callable[[argparse.Namespace], int]
"""A command handler: parsed arguments to exit status. Errors are raised, not returned."""

COMMON_OPTIONS: Final = "common options"
"""The title of the group of options that `--help` shows. `--help-all` adds the other groups."""
_CONNECTION: Final = "connection"
_LEFTOVERS_SHOWN: Final = 4
_OPTIONS_NAMED: Final = 3
_HELP_ALL: Final = "--help-all"
HELP_OPTIONS: Final = ("-h", "--help", _HELP_ALL)

T = TypeVar("T")
P_co = TypeVar("P_co", bound=argparse.ArgumentParser, covariant=True)


class Nouns(Protocol[P_co]):
    """The return type of `add_subparsers`, which has no public name."""

    @property
    def choices(self) -> dict[str, Any]:
        """The parser of each command, by every name that the command accepts."""

    def add_parser(self, *args: Any, **kwargs: Any) -> P_co:
        """Add the parser of one command."""


Verbs = Nouns


class _Help(argparse.Action):
    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,  # noqa: ARG002  # argparse's signature
        values: Any,  # noqa: ARG002
        option_string: str | None = None,
    ) -> NoReturn:
        assert isinstance(parser, Parser)
        is_full = option_string == _HELP_ALL
        sys.stdout.write(parser.format_help() if is_full else parser.format_short_help())
        parser.exit()


class Parser(argparse.ArgumentParser):
    """An argument parser that rejects abbreviated options and suggests corrections."""

    def __init__(self, *args: Any, basic: Sequence[str] = (), **kwargs: Any) -> None:
        """Create a parser. `basic` names the subcommands that its help shows first."""
        self._basic = basic
        kwargs.setdefault("formatter_class", argparse.RawDescriptionHelpFormatter)
        kwargs.setdefault("allow_abbrev", False)
        kwargs["add_help"] = False
        super().__init__(*args, **kwargs)
        self.add_argument(
            *HELP_OPTIONS,
            action=_Help,
            nargs=0,
            default=argparse.SUPPRESS,
            help="show the common options, or all of them",
        )
        self.program = "croncord"
        """How a command in a hint begins, so that it reaches the same cluster."""

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        found, rest = super().parse_known_args(args, namespace)
        # In Python 3.11, argparse takes no optional arguments that follow an option.
        if any(action.dest == "trailing" for action in self._actions):
            found.trailing = [*found.trailing, *(it for it in rest if not it.startswith("-"))]
            rest = [it for it in rest if it.startswith("-")]
        return found, rest

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        words = sys.argv[1:] if args is None else args
        try:
            found, rest = self.parse_known_args(words, namespace)
        except Rejected as rejected:
            if option := _option_whose_value_conflicts(rejected, words):
                self.fail(f"unrecognized arguments: {option}", options_hint(rejected.command))
            self.fail(rejected.message, argument_hint(self, words, self.program))
        if rest:
            # An unquoted `*` has become the names of all files in the directory.
            shown = " ".join(rest[:_LEFTOVERS_SHOWN]) + (" …" if rest[_LEFTOVERS_SHOWN:] else "")
            self.fail(f"unrecognized arguments: {shown}", argument_hint(self, words, self.program))
        return found

    def error(self, message: str) -> NoReturn:
        raise Rejected(self, message)

    def fail(self, message: str, hint: str) -> NoReturn:
        """Print a usage error, and exit with status 2."""
        self.exit(2, f"error: {message}\nhint: {hint}\n")

    def drop_aliases(self) -> None:
        """Remove all hidden aliases, for generators that would list them."""
        verbs = verbs_of(self)
        for name, current in current_names(self).items():
            if name != current:
                del verbs[name]
        for parser in verbs.values():
            assert isinstance(parser, Parser)
            parser.drop_aliases()

    def format_help(self) -> str:
        """Format `--help-all`, with the basic commands and the common options first."""
        return self._format(self._help_sections())

    def format_short_help(self) -> str:
        """Format `--help`: the commands, and the common options if the command has chosen some."""
        sections = self._help_sections()
        shown: dict[str | None, list[argparse.Action]] = {}
        left_out: list[argparse.Action] = []
        for title, actions in sections.items():
            is_rare = title == _CONNECTION or (
                COMMON_OPTIONS in sections
                and title not in (COMMON_OPTIONS, self._positionals.title)
            )
            listed = [it for it in actions if it.dest != "help" and it.help != argparse.SUPPRESS]
            if is_rare:
                left_out += listed
            else:
                shown[title] = listed
        if not left_out:
            return self._format(shown)
        names = [it.option_strings[0] for it in left_out]
        more = ", ".join(names) if len(names) <= _OPTIONS_NAMED else f"{len(names)} more options"
        return self._format(shown, f"`{self.prog} {_HELP_ALL}` also shows {more}.")

    def _format(self, sections: dict[str | None, list[argparse.Action]], footer: str = "") -> str:
        formatter = self._get_formatter()
        options = [it for it in self._actions if it.option_strings and it.dest != "help"]
        needed = [it for it in self._actions if it.required or not it.option_strings]
        formatter.add_usage(self.usage or self._usage(needed, has_options=bool(options)), [], [])
        formatter.add_text(self.description)
        for title, actions in sections.items():
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        formatter.add_text(self.epilog)
        formatter.add_text(footer or None)
        return formatter.format_help()

    def _usage(self, needed: list[argparse.Action], *, has_options: bool) -> str:
        formatter = self._get_formatter()
        formatter.add_usage(None, needed, [], prefix="")
        return " ".join(formatter.format_help().split()) + (" [OPTION...]" if has_options else "")

    def _help_sections(self) -> dict[str | None, list[argparse.Action]]:
        # argparse has no public way to list or reorder groups and subcommands.
        sections = {it.title: it._group_actions for it in self._action_groups}  # noqa: SLF001
        if self._basic:
            (verbs,) = sections.pop("commands")
            listed = {it.dest: it for it in vars(verbs)["_choices_actions"]}
            # The commands that set up a node do not exist on Windows.
            basic = [listed.pop(name) for name in self._basic if name in listed]
            return {"basic commands": basic, "more commands": [*listed.values()], **sections}
        rank = {self._positionals.title: -2, COMMON_OPTIONS: -1, "commands": -1, _CONNECTION: 1}
        return dict(sorted(sections.items(), key=lambda section: rank.get(section[0], 0)))


def _option_whose_value_conflicts(rejected: Rejected, words: Sequence[str]) -> str:
    """Return an unknown option whose value argparse has blamed as an argument; else empty."""
    if "not allowed with argument" not in rejected.message:
        return ""
    known = options_of(rejected.command)
    return next((it for it in words if re.fullmatch(r"--[\w-]+", it) and it not in known), "")


def choose_common_options(parser: argparse.ArgumentParser, options: str) -> None:
    """Let `--help` show only these options, such as `--wait --json`, in this order."""
    # argparse has no public way to move an option to another group.
    groups = [vars(it)["_group_actions"] for it in vars(parser)["_action_groups"]]
    common = vars(parser.add_argument_group(COMMON_OPTIONS))["_group_actions"]
    for option in options.split():
        action = vars(parser)["_option_string_actions"][option]
        next(it for it in groups if action in it).remove(action)
        common.append(action)


class SingleValue(argparse.Action):
    """Action for a filter or file that takes one value: a second, different value is an error."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,  # noqa: ARG002  # argparse's signature
        namespace: argparse.Namespace,
        values: Any,
        option_string: str | None = None,  # noqa: ARG002
    ) -> None:
        earlier = getattr(namespace, self.dest)
        if earlier not in (None, values):
            message = f"accepts only one value, but got {str(earlier)!r} and {str(values)!r}"
            raise argparse.ArgumentError(self, message)
        setattr(namespace, self.dest, values)


def add_alias(commands: Nouns[Any], alias: str, *, of: str) -> None:
    """Accept another name for a command, such as `ls` for `list`. Help does not list it."""
    commands.choices[alias] = commands.choices[of]


def add_noun(nouns: Nouns[Any], name: str, about: str, *, basic: Sequence[str] = ()) -> Verbs[Any]:
    """Add a noun such as `job` and return its subparsers. Help shows the `basic` ones first."""
    description = about[0].upper() + about[1:] + "."
    noun = nouns.add_parser(name, help=about, description=description, basic=basic)
    verbs: Verbs[Any] = noun.add_subparsers(
        title="commands", metavar="COMMAND", dest="verb", required=True
    )
    return verbs


def add_verb(
    verbs: Verbs[Any],
    name: str,
    handler: Handler,
    about: str,
    *,
    example: str,
    prints_data: bool = True,
) -> argparse.ArgumentParser:
    """Add a command with its help, its example, the connection options and `--json`."""
    lines = "\n".join(f"  {line}" for line in example.strip().splitlines())
    plural = "s" if "\n" in example.strip() else ""
    verb: argparse.ArgumentParser = verbs.add_parser(
        name,
        help=about,
        description=about[0].upper() + about[1:] + ".",
        epilog=f"example{plural}:\n{lines}",
    )
    verb.set_defaults(handler=handler)
    add_connection_options(verb, default=argparse.SUPPRESS)
    if prints_data:
        verb.add_argument("--json", action="store_true", help="print the result as JSON")
    return verb


def add_trailing_arguments(parser: argparse.ArgumentParser, metavar: str, about: str) -> None:
    """Accept any number of further arguments in `args.trailing`, also between options."""
    parser.add_argument("trailing", nargs="*", default=[], metavar=metavar, help=about)


def add_connection_options(parser: argparse.ArgumentParser, default: Any = None) -> None:
    """Add `--url`, `--token` and `--ca`, which may precede the noun or follow the verb."""
    group = parser.add_argument_group(_CONNECTION)
    group.add_argument(
        "--url",
        metavar="URL[,URL…]",
        default=default,
        help=f"URLs of nodes, tried in order; default: $CRONCORD_URL, then "
        f"the URL of the local node, then {DEFAULT_URL}",
    )
    group.add_argument(
        "--token",
        type=_token,
        default=default,
        help="API token; default: $CRONCORD_TOKEN, then the file in $CRONCORD_TOKEN_FILE, "
        "then the admin token of the local node",
    )
    group.add_argument(
        "--ca",
        metavar="FILE",
        default=default,
        help="trust only the CA certificates in this file; default: $CRONCORD_CA_FILE, "
        "then the system CAs plus the CA of the local node",
    )


def option_type(read: Callable[[str], T]) -> Callable[[str], T]:
    """Wrap a parsing function so that argparse shows its ValueError message."""

    def read_option(text: str) -> T:
        try:
            return read(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return read_option


duration = option_type(parse_seconds)
"""`90`, `90s`, `5 min` or `1h30m` as whole seconds."""
size = option_type(parse_bytes)
"""`4096`, `512M` or `1.5GiB` as bytes."""
pair = option_type(parse_pair)
"""`KEY=VALUE`. The value may be empty or contain more equals signs."""
entries = option_type(parse_list)
"""A comma-separated list, for repeatable options with `action="extend"`."""


def moment(text: str) -> str:
    """Validate an ISO 8601 date or time and return it as text. The caller applies the zone."""
    try:
        datetime.fromisoformat(text)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a time such as 2027-01-01 or 2027-01-01T00:00:00Z"
        ) from None
    return text


def at_least_one(text: str) -> int:
    if not (text.isascii() and text.isdecimal()) or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def whole_number(text: str) -> int:
    """Parse a non-negative integer."""
    if not (text.isascii() and text.isdecimal()):
        raise argparse.ArgumentTypeError(f"{text!r} is not a non-negative integer")
    return int(text)


def existing_path(text: str) -> Path:
    path = Path(text)
    if not path.exists():
        raise argparse.ArgumentTypeError(f"{text!r} does not exist")
    return path


def _token(text: str) -> str:
    """Reject an unset variable's value, for which the local admin token would stand in."""
    if not text.strip():
        raise argparse.ArgumentTypeError("is empty")
    return text
