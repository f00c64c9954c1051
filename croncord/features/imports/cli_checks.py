"""What the import commands read from the cluster: jobs, nodes, and targets that match no node."""

import socket
from collections.abc import Iterable, Sequence

import msgspec

from croncord.cli import format as fmt
from croncord.cli.output import echo, note, paint
from croncord.client.http import Transport
from croncord.domain.fields import write_fields
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, CronCordError
from croncord.operations import Json, ReadInput
from croncord.operations import jobs as job_ops
from croncord.operations.cluster import GET_CLUSTER
from croncord.operations.nodes import LIST_NODES, NodesQuery


async def feature_level(client: Transport) -> int:
    """Return the cluster feature level. The first release does not report one."""
    return (await client.call(GET_CLUSTER, ReadInput())).value.level.agreed or 1


async def current_jobs(client: Transport) -> dict[str, Json]:
    """Return the jobs by name, as the node sent them, to compare them with definitions."""
    reply = await client.call_all(job_ops.LIST_JOBS, job_ops.JobsQuery())
    return {job["name"]: job for job in reply.json}


async def source_node(client: Transport, named: str) -> str:
    """Return an import's source node: the named node or this host; empty if not a node."""
    answering = (await client.call(GET_CLUSTER, ReadInput())).value.node
    if not named and client.is_local_node:
        return answering
    nodes = [node.name for node in (await client.call(LIST_NODES, NodesQuery())).value.items]
    if named and named not in nodes:
        raise ConfigError(
            f"node {named} not found",
            hint=f"Available nodes: {', '.join(nodes)}. Use --any-node to let the jobs run on any node.",
        )
    return named or next((name for name in nodes if name == socket.gethostname()), "")


async def without_node(client: Transport, specs: Iterable[JobSpec]) -> list[str]:
    """Return the names of the jobs that no node can run. A failed check is reported, not raised."""
    is_unmatched: dict[bytes, bool] = {}
    names = []
    for spec in specs:
        # Tags count too, because a node can be restricted to jobs with certain tags.
        fields = {"target": write_fields(spec.target), "tags": spec.tags}
        key = msgspec.json.encode(fields)
        if key not in is_unmatched:
            probe = {"name": "import", "script": "true", **fields}
            try:
                reply = await client.call(
                    job_ops.VALIDATE_JOB, job_ops.JobFields(body=probe), is_idempotent=True
                )
            except CronCordError as error:
                note(f"note: the jobs' targets were not checked: {error.message}")
                break
            is_unmatched[key] = bool(reply.value.placement) and not reply.value.matching_nodes
        if is_unmatched[key]:
            names.append(spec.name)
    return names


def print_without_node(names: Sequence[str]) -> None:
    """Print the jobs that no node can run, if any."""
    if names:
        echo(paint(f"No node can run these jobs yet: {', '.join(map(fmt.cell, names))}.", "yellow"))
