"""argparse helpers: a parser with suggestions, subcommands with examples, argument types."""

import argparse
import difflib
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NoReturn, Protocol, TypeVar

from croncord.client.connection import DEFAULT_URL
from croncord.text.parsing import parse_bytes, parse_list, parse_pair, parse_seconds

Handler = Callable[[argparse.Namespace], int]
"""A command handler: parsed arguments to exit status. Errors are raised, not returned."""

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


class Parser(argparse.ArgumentParser):
    """An argument parser that rejects abbreviated options and suggests corrections."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("formatter_class", argparse.RawDescriptionHelpFormatter)
        kwargs.setdefault("allow_abbrev", False)
        super().__init__(*args, **kwargs)

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        found, rest = super().parse_known_args(args, namespace)
        # In Python 3.11, argparse takes no optional arguments that follow an option.
        if any(action.dest == "trailing" for action in self._actions):
            found.trailing = [*found.trailing, *(it for it in rest if not it.startswith("-"))]
            rest = [it for it in rest if it.startswith("-")]
        return found, rest

    def error(self, message: str) -> NoReturn:
        """Print the error and the closest valid name, and exit with status 2."""
        hint = self._nearest(message) or f"Run `{self.prog} --help` for usage."
        for old in self._old_names():  # argparse lists them last, after "choose from"
            message = re.sub(rf"(\(choose from .*), '?{old}'?(?=[,)])", r"\1", message)
        self.exit(2, f"error: {message}\nhint: {hint}\n")

    def _old_names(self) -> dict[str, str]:
        """Return the hidden aliases of this parser's commands, each with the current name."""
        return {
            name: current
            for action in self._actions
            if isinstance(action.choices, dict)
            for name, parser in action.choices.items()
            if (current := parser.prog.rpartition(" ")[2]) != name
        }

    def drop_old_names(self) -> None:
        """Remove all hidden aliases, for generators that would list them."""
        old_names = self._old_names()
        for action in self._actions:
            if isinstance(action.choices, dict):
                for old in old_names:
                    del action.choices[old]
                for parser in action.choices.values():
                    parser.drop_old_names()

    def _nearest(self, message: str) -> str:
        invalid_choice = re.search(r"invalid choice: '([^']*)'", message)
        if invalid_choice:
            choices = [c for a in self._actions for c in a.choices or ()]
            return did_you_mean(invalid_choice[1], choices, self._old_names())
        unknown = re.search(r"unrecognized arguments:.*?(--[\w-]+)", message)
        options = self.long_options()
        if unknown is None or unknown[1] in options:  # an option of another command
            return ""
        return did_you_mean(unknown[1], options)

    def long_options(self) -> list[str]:
        """Return the long options of this parser and all its subparsers."""
        found: list[str] = []
        for action in self._actions:
            found += [option for option in action.option_strings if option.startswith("--")]
            if isinstance(action.choices, dict):
                for parser in action.choices.values():
                    found += parser.long_options()
        return found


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


def did_you_mean(word: str, known: Sequence[str], renamed: Mapping[str, str] | None = None) -> str:
    """Suggest the closest known word, by its new name if `renamed`; empty if none is close."""
    close = difflib.get_close_matches(word, known, n=1)
    return f"Did you mean `{(renamed or {}).get(close[0], close[0])}`?" if close else ""


def add_old_name(commands: Nouns[Any], old: str, *, of: str) -> None:
    """Keep a renamed command working under its old name, which help does not list."""
    commands.choices[old] = commands.choices[of]


def add_noun(nouns: Nouns[Any], name: str, about: str) -> Verbs[Any]:
    """Add a noun such as `job` and return its subparsers."""
    noun = nouns.add_parser(name, help=about, description=about[0].upper() + about[1:] + ".")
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
    group = parser.add_argument_group("connection")
    group.add_argument(
        "--url",
        metavar="URL[,URL…]",
        default=default,
        help=f"URLs of nodes, tried in order; default: $CRONCORD_URL, then "
        f"the URL of the local node, then {DEFAULT_URL}",
    )
    group.add_argument(
        "--token",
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
