"""Messages about a node whose replicated state is not that of its cluster."""

from collections.abc import Sequence

from croncord.domain.health import HealthCheck, named

CHECK = "consistency"


def recovery_advice(name: str) -> str:
    return (
        f"On {name}, save any jobs that only it has with `croncord job export`. Then stop it, and run "
        "`croncord join --replace-data` there with a new join token. If the other voters are permanently too few for a quorum, "
        "first run `croncord cluster recover` on one of them. See "
        "/docs/operate/recovery#recovering-a-diverged-node in the manual. Do this before you restart or upgrade another node, and before other advice."
    )


def foreign_check(names: Sequence[str]) -> HealthCheck:
    message = (
        f"refusing connections with a different cluster that has the same secret: {named(names)}"
    )
    advice = "If both clusters have the same jobs, the jobs can run twice. Decide which cluster to keep. "
    return HealthCheck(
        CHECK, "bad", message, advice + recovery_advice("each node of the cluster that you discard")
    )


def unproven_check(host: str) -> HealthCheck:
    """Return the check for a single node that the members of another cluster keep connecting to."""
    message = (
        f"this node is a single-node cluster, but {host} keeps connecting to it with another cluster "
        "secret or CA; this node may have lost its data directory as a member of that cluster"
    )
    advice = (
        "If this node belongs to that cluster, make no changes here, because the other members do not get "
        "them. Follow /docs/operate/recovery#recovering-a-diverged-node in the manual. If it does not, run "
        "`croncord node remove` in that cluster for the member that had this address."
    )
    return HealthCheck(CHECK, "warning", message, advice)


def superseded_check(name: str, leader: str) -> HealthCheck:
    """Return the check for a node that ran alone although it is a member of a working cluster."""
    message = (
        f"{name} is a member of the cluster that {leader} leads, but its data directory holds a separate "
        "single-node cluster, so it accepts no changes and starts no runs"
    )
    return HealthCheck(CHECK, "bad", message, recovery_advice(name))
