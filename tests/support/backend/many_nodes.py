"""Hundreds of nodes with what they report of themselves, put straight into a backend's state."""

from datetime import timedelta

from croncord.domain.node_model import Node
from croncord.protocol.vitals import NodeReport, Vitals

DOWN, DRAINING = 41, 57
"""Every so many nodes are down or draining."""


def crowd_of_nodes(backend, count, *, role="observer"):
    """Add nodes in racks of forty, of two releases; all but those that are down report."""
    now, state = backend.clock.now(), backend.replica.state
    reports = []
    for number in range(count):
        name = f"web-{number:03}.fra.shop.example"
        version = "0.2.0" if number % 3 else "0.1.0"
        state.nodes[name] = Node(
            name=name,
            role=role,
            http="" if role == "worker" else f"https://{name}:8470",
            raft="" if role == "worker" else f"{name}:8471",
            labels={"rack": f"r{number // 40:02}", "site": "fra", "team": "shop"},
            version=version,
            up=bool(number % DOWN),
            draining=not (number + 1) % DRAINING,
            joined_at=now,
            changed_at=now,
        )
        vitals = Vitals(
            name=name,
            at=now,
            cpu_percent=number % 100,
            load_1m=1,
            memory_bytes=number * 10**8,
            memory_total_bytes=64 * 10**9,
            disk_bytes=number * 10**9,
            disk_total_bytes=10**12,
            running_runs=0,
            applied_index=3,
            uptime_seconds=60,
            version=version,
        )
        age = 0.5 if number % DOWN else timedelta(hours=2).total_seconds()
        reports.append(NodeReport(vitals=vitals, age_seconds=age, clock_offset_ms=number % 9))
    backend.node_reports = reports
