"""Entry point of the `croncord` command: client subcommands and node subcommands."""

import atexit
import gc
import os
import sys
from collections.abc import Sequence
from importlib.util import find_spec

from croncord.cli.completion import complete
from croncord.cli.errors import report
from croncord.cli.main import NOUNS as CORE_NOUNS
from croncord.cli.main import run_command
from croncord.errors import ConfigError
from croncord.features import feature_modules
from croncord.protocol.cli_noun import Extension, Noun

RUNS_NODES = find_spec("fcntl") is not None
"""False on Windows, which has no `fcntl`. Only the client subcommands work there."""
NODE_NOUNS = {
    "join": Noun("croncord.daemon.setup.join", "add this host to a cluster and start the service"),
    "service": Noun(
        "croncord.daemon.setup.service_command",
        "show or change the Unix users of this host's jobs",
    ),
    "serve": Noun("croncord.daemon.serve", "run a node in the foreground"),
    "demo": Noun("croncord.daemon.demo.command", "run a local demo cluster with sample jobs"),
}


def _all_nouns() -> dict[str, Noun]:
    nouns = {**(NODE_NOUNS if RUNS_NODES else {}), **CORE_NOUNS}
    extensions: list[tuple[str, Extension]] = []
    for feature in feature_modules():
        nouns |= getattr(feature, "NOUNS", {})
        extensions += getattr(feature, "VERBS", {}).items()
    if RUNS_NODES:
        extensions.append(
            (
                "cluster",
                Extension(
                    "croncord.daemon.recovery.recover",
                    ("init", "recover", "rejoin", "restore", "shrink"),
                ),
            )
        )
    for name, extension in extensions:
        nouns[name] = nouns[name]._replace(extensions=(*nouns[name].extensions, extension))
    return nouns


NOUNS = _all_nouns()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command (by default from `sys.argv`) and return its exit status."""
    given = sys.argv[1:] if arguments is None else arguments
    if arguments is None and not {*given} & {"serve", "demo"}:
        _collect_garbage_rarely()
    if "_ARGCOMPLETE" in os.environ:
        complete(NOUNS)
    if {*given[:1]} & {*NODE_NOUNS} and (error := _unsupported_system()):
        return report(error)
    return run_command(given, NOUNS)


def _unsupported_system() -> ConfigError | None:
    if not RUNS_NODES:
        hint = "Connect to a Linux node instead: croncord --url https://HOST:8470 status"
        return ConfigError("nodes run on Linux only", hint=hint)
    if sys.maxsize < 2**32:  # the data files are mapped into memory as a whole
        hint = "Install the 64-bit edition of the operating system and of Python."
        return ConfigError("nodes need a 64-bit system", hint=hint)
    return None


def _collect_garbage_rarely() -> None:
    """Nearly all objects of a short command come from its imports, and live until it exits."""
    gc.set_threshold(100_000)
    atexit.register(gc.freeze)


if __name__ == "__main__":
    sys.exit(main())
