"""`croncord cluster shrink`: remove the last members of a peer list without losing runs or data.

It authenticates with the cluster secret, as a member does, so it depends on no API token.
"""

import argparse
import asyncio
import contextlib
import os
import signal
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from croncord.cli.output import echo, note
from croncord.cli.parser import Verbs, duration, whole_number
from croncord.clock import Clock, SystemClock
from croncord.config.settings import Peer, parse_peer, read_secret
from croncord.errors import ConfigError, Conflict, CronCordError, Unreachable
from croncord.node.peers.client import HttpPeers
from croncord.protocol.peers import Peers
from croncord.protocol.shrink import ShrinkRequest, ShrinkStatus
from croncord.storage.private_file import write_private
from croncord.tls.authority import issue
from croncord.tls.certificate import read_ca_files
from croncord.tls.node_certificate import NodeTls
from croncord.tls.node_files import Identity, TlsFiles

POLL_SECONDS: Final = 1.0
UNDRAIN_SECONDS: Final = 20.0
_CERTIFICATE_NAME: Final = "cluster-shrink"
_ABOUT: Final = (
    "remove the last members of a peer list, after their runs finish and their data is copied"
)
_EXAMPLE: Final = """example:
  CRONCORD_PEER="$peers" croncord cluster shrink --to 3 --secret-file secret

The Helm chart runs this command before it scales down. It needs all members to be up. It drains
the members that leave, and removes one at a time. If it fails, it undrains those that are left.
It is safe to repeat. If the list has no more than --to entries, it does not contact the cluster."""


def add_shrink(verbs: Verbs[Any]) -> None:
    verb = verbs.add_parser(
        "shrink",
        help=_ABOUT,
        description=f"{_ABOUT.capitalize()}.",
        epilog=_EXAMPLE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=shrink)
    add = verb.add_argument
    add(
        "--to",
        type=whole_number,
        required=True,
        metavar="N",
        help="keep the first N members of the peer list in CRONCORD_PEER",
    )
    add("--secret-file", type=Path, required=True, metavar="FILE", help="the cluster secret")
    add("--tls-ca", type=Path, metavar="FILE", help="the CA's certificate, for HTTPS URLs")
    add("--tls-ca-key", type=Path, metavar="FILE", help="the CA's key, for HTTPS URLs")
    add(
        "--timeout",
        type=duration,
        default=240,
        metavar="DURATION",
        help="fail after this time (default: 4m)",
    )


def shrink(args: argparse.Namespace) -> int:
    """Remove the members after the first `--to`. Raises ConfigError, Conflict."""
    if args.to < 1:
        raise ConfigError(f"--to is {args.to}, but at least one member must stay")
    peers = [parse_peer(it.strip(",")) for it in os.environ.get("CRONCORD_PEER", "").split()]
    if len(peers) <= args.to:
        echo(f"No member leaves: the peer list in CRONCORD_PEER has a length of {len(peers)}.")
        return 0
    asyncio.run(_connect_and_remove(args, peers[: args.to], peers[args.to :]))
    return 0


async def _connect_and_remove(
    args: argparse.Namespace, staying: Sequence[Peer], leaving: Sequence[Peer]
) -> None:
    clock = SystemClock()
    uses_tls = any(peer.http.startswith("https:") for peer in staying)
    tls = _client_certificate(args.tls_ca, args.tls_ca_key, clock) if uses_tls else None
    client = HttpPeers(read_secret(args.secret_file), clock=clock, tls=tls)
    removal = Removal(client, staying, [peer.name for peer in reversed(leaving)], clock)
    try:
        await removal.run(args.timeout)
    finally:
        await client.stop()


def _client_certificate(ca: Path | None, ca_key: Path | None, clock: Clock) -> NodeTls:
    if ca is None or ca_key is None:
        raise ConfigError(
            "the peer list has HTTPS URLs, and members require a client certificate",
            hint="Pass the cluster's CA with --tls-ca and --tls-ca-key.",
        )
    authority = read_ca_files(ca, ca_key, clock.now())
    certificate, key = issue(authority, _CERTIFICATE_NAME, (), clock.now(), days=2)
    with tempfile.TemporaryDirectory() as directory:
        own = Path(directory, "client.pem")
        write_private(own, key + certificate)
        files = TlsFiles(cert=own, key=own, ca=ca)
        return NodeTls(files, Identity(name=_CERTIFICATE_NAME, host=""), clock.now())


class Removal:
    """Repeats the steps of `ShrinkService` until the members have left or the time is up."""

    def __init__(
        self, client: Peers, staying: Sequence[Peer], leaving: Sequence[str], clock: Clock
    ) -> None:
        self._client = client
        self._staying = staying
        self._clock = clock
        self._leaving = tuple(leaving)
        self._remaining = self._leaving
        self._in_service: tuple[str, ...] | None = None
        """The members that were not drained before this command."""
        self._obstacle = ("no member has responded", "")

    async def run(self, seconds: float) -> None:
        """Remove the members. Raises Conflict after `seconds`, or on SIGTERM."""
        loop = asyncio.get_running_loop()
        removing = asyncio.create_task(self._remove_all())
        loop.add_signal_handler(signal.SIGTERM, removing.cancel)
        loop.add_signal_handler(signal.SIGINT, removing.cancel)
        timer = loop.call_later(seconds, removing.cancel)
        await asyncio.wait({removing})
        timer.cancel()
        if not removing.cancelled():
            removing.result()
            echo(f"No longer in the cluster: {', '.join(sorted(self._leaving))}.")
            return
        await self._undrain()
        message, hint = self._obstacle
        raise Conflict(f"did not remove {', '.join(sorted(self._remaining))}: {message}", hint=hint)

    async def _remove_all(self) -> None:
        while self._remaining:
            try:
                await self._step()
            except Unreachable as error:
                self._wait_for(error.message, error.hint)
            await self._clock.sleep(POLL_SECONDS)

    async def _step(self) -> None:
        if self._in_service is None:
            before = await self._ask(ShrinkRequest(action="inspect", names=self._leaving))
            self._in_service = tuple(it for it in before.members if it not in before.draining)
        status = await self._ask(ShrinkRequest(action="remove", names=self._leaving))
        for name in self._remaining:
            if name not in status.members:
                note(f"{name} has left the cluster.")
        self._remaining = status.members
        if status.obstacle:
            self._wait_for(status.obstacle, status.hint)
        else:
            self._obstacle = ("the command was stopped before it was done", "Run it again.")

    def _wait_for(self, message: str, hint: str) -> None:
        if message != self._obstacle[0]:
            note(f"Waiting: {message}.")
        self._obstacle = message, hint

    async def _undrain(self) -> None:
        names = tuple(name for name in self._in_service or () if name in self._remaining)
        if not names:
            return
        with contextlib.suppress(Unreachable, TimeoutError):
            async with asyncio.timeout(UNDRAIN_SECONDS):
                await self._ask(ShrinkRequest(action="undrain", names=names))
            note(f"In service as before: {', '.join(sorted(names))}.")
            return
        note(f"Could not undrain {', '.join(sorted(names))}. Use `croncord node undrain NAME`.")

    async def _ask(self, request: ShrinkRequest) -> ShrinkStatus:
        """Return the first response of a member that stays. Raises Unreachable."""
        failures = []
        for peer in self._staying:
            try:
                return await self._client.shrink(peer.http, request)
            except CronCordError as error:
                failures.append(error.message)
        raise Unreachable(
            "; ".join(failures),
            hint="Members can be removed only while the cluster has a quorum.",
        )
