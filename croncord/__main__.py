"""Entry point of the `croncord` command: client subcommands and node subcommands."""

import sys
from collections.abc import Sequence
from importlib.util import find_spec

from croncord.cli.errors import report
from croncord.cli.main import NOUNS as CLIENT_NOUNS
from croncord.cli.main import Noun, run_command
from croncord.errors import ConfigError

RUNS_NODES = find_spec("fcntl") is not None
"""False on Windows, which has no `fcntl`. Only the client subcommands work there."""
NODE_NOUNS = {
    "join": Noun("croncord.daemon.setup.join", "add this host to a cluster and start the service"),
    "serve": Noun("croncord.daemon.serve", "run a node in the foreground"),
    "demo": Noun("croncord.daemon.demo", "run a local demo cluster with sample jobs"),
}
NOUNS = CLIENT_NOUNS
if RUNS_NODES:
    recovering = CLIENT_NOUNS["cluster"]._replace(module="croncord.daemon.recovery.recover")
    NOUNS = {**NODE_NOUNS, **CLIENT_NOUNS, "cluster": recovering}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command (by default from `sys.argv`) and return its exit status."""
    given = sys.argv[1:] if arguments is None else arguments
    if not RUNS_NODES and {*given[:1]} & {*NODE_NOUNS}:
        hint = "Connect to a Linux node instead: croncord --url https://HOST:8470 cluster status"
        return report(ConfigError("nodes run on Linux only", hint=hint))
    return run_command(given, NOUNS)


if __name__ == "__main__":
    sys.exit(main())
