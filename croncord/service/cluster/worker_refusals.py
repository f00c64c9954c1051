"""Health checks about refused worker connections: a copied data directory, or an outdated key."""

import shlex
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.state.cluster.worker_orders import is_worker
from croncord.state.port import Replica

_REFUSALS_SHOWN: Final = 20
DUPLICATE_SECONDS: Final = 8.0
"""A process rejected for this long is a duplicate: a rebooted worker is marked down sooner."""
DUPLICATE_FORGOTTEN_SECONDS: Final = 15.0


class _Rejections(NamedTuple):
    first_at: float
    last_at: float
    address: str


class RefusedWorkers:
    """The processes that this member has recently refused."""

    def __init__(self, replica: Replica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._rejected: dict[str, _Rejections] = {}

    def note(self, name: str, disk: str, address: str) -> None:
        """Record a refused connection, if it came from a worker's data directory or a copy of it."""
        node = self._replica.state.nodes.get(name)
        if node is not None and is_worker(node) and node.disk == disk:
            now = self._clock.monotonic()
            first_at = self._rejected[name].first_at if name in self._rejected else now
            self._rejected[name] = _Rejections(first_at, now, address)

    def checks(self) -> tuple[HealthCheck, ...]:
        """Return a warning for each worker whose process has been refused for a while."""
        oldest = self._clock.monotonic() - DUPLICATE_FORGOTTEN_SECONDS
        self._rejected = {name: it for name, it in self._rejected.items() if it.last_at > oldest}
        refused = sorted(
            (name, it.address)
            for name, it in self._rejected.items()
            if it.last_at - it.first_at >= DUPLICATE_SECONDS
        )
        checks = [self._refusal_check(*it) for it in refused[:_REFUSALS_SHOWN]]
        if len(refused) > len(checks):
            text = f"refusing {len(refused)} workers in total"
            advice = "Fix the listed workers to see the others."
            checks.append(HealthCheck("worker keys", "warning", text, advice))
        return tuple(checks)

    def _refusal_check(self, name: str, address: str) -> HealthCheck:
        node = self._replica.state.nodes.get(name)
        if node is not None and not node.up:  # so there is no first process
            return HealthCheck(
                "worker keys",
                "warning",
                f"refusing the worker {name} from {address}: its key is outdated, as after a "
                "restore from a snapshot",
                f"Run `croncord cluster join-token --role worker --name {shlex.quote(name)}`, and "
                "then the printed command with --replace-data on the worker.",
            )
        return HealthCheck(
            "duplicate-node",
            "warning",
            f"refusing a second process that runs as the worker {name}, from {address}",
            f"That host has a copy of the data directory of {name}. Stop CronCord there, delete "
            "the data directory, and join the host under its own name.",
        )
