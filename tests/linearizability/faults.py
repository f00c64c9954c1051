"""Faults for a cluster under load. Each lasts until its effect is observed, and fails without one."""

import signal

from tests.linearizability.workload import Workload
from tests.support.nodes.fleet import Fleet, FleetNode, wait_for
from tests.support.nodes.raft_links import Links

WRITES = 10
"""For each available node, during and after each fault."""


class Faults:
    ALL = (
        "kill_leader",
        "kill_follower",
        "kill_all",
        "pause_leader",
        "disconnect_leader",
        "isolate_leader",
        "isolate_follower",
    )

    def __init__(self, fleet: Fleet, links: Links, workload: Workload) -> None:
        self._fleet, self._links, self._workload = fleet, links, workload

    def inject(self, names) -> None:
        self._workload.wait_for_writes(self._fleet.nodes, WRITES)
        for name in names:
            getattr(self, name)()
            self._workload.wait_for_writes(self._fleet.nodes, WRITES)

    def kill_leader(self) -> None:
        self._kill([self._fleet.leader()])

    def kill_follower(self) -> None:
        self._kill(self._fleet.followers()[:1])

    def kill_all(self) -> None:
        self._kill(self._fleet.nodes)

    def pause_leader(self) -> None:
        leader, *others = self._fleet.leader_first()
        leader.signal(signal.SIGSTOP)
        self._wait_replaced(leader, others)
        leader.signal(signal.SIGCONT)

    def disconnect_leader(self) -> None:
        self._partition(self._links.cut, *self._fleet.leader_first())

    def isolate_leader(self) -> None:
        self._partition(self._links.stall, *self._fleet.leader_first())

    def isolate_follower(self) -> None:
        self._partition(self._links.stall, *reversed(self._fleet.leader_first()))

    def _kill(self, nodes: list[FleetNode]) -> None:
        for node in nodes:
            node.signal(signal.SIGKILL)
        wait_for(lambda: not any(it.is_alive for it in nodes), what="the killed nodes to exit")
        self._workload.wait_for_writes(self._fleet.alive(), WRITES)
        self._fleet.start_nodes()

    def _partition(self, break_link, node: FleetNode, *others: FleetNode) -> None:
        for other in others:
            break_link(node.name, other.name)
        wait_for(lambda: self._workload.read(node) == "stale", what=f"{node.name} to lose quorum")
        self._wait_replaced(node, others)
        self._links.mend()

    def _wait_replaced(self, node: FleetNode, others) -> None:
        wait_for(
            lambda: others[0].get("/api/v1/cluster?stale=allow")["leader"] not in {None, node.name},
            what=f"a leader other than {node.name}",
        )
        self._workload.wait_for_writes(others, WRITES)
