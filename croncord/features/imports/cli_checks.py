"""What the import commands read from the cluster: jobs, nodes, and which jobs cannot run."""

import socket
from collections.abc import Iterable

import msgspec

from croncord.cli import format as fmt
from croncord.cli.output import echo, note, paint
from croncord.client.http import Transport
from croncord.domain.fields import write_fields
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, CronCordError
from croncord.features.imports.imported_jobs import ImportedJob
from croncord.features.imports.node_notes import KEEP_OLD_SCHEDULER, node_notes
from croncord.operations import Json, ReadInput
from croncord.operations import jobs as job_ops
from croncord.operations.cluster import GET_CLUSTER
from croncord.operations.nodes import LIST_NODES, NodesQuery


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


def note_not_compared(error: CronCordError) -> None:
    """Explain why a dry run continues without the cluster."""
    note(f"note: could not compare with the existing jobs: {error.message}")
    note("note: the dry run did not check whether the nodes can run the jobs")


async def check_nodes(client: Transport, items: Iterable[ImportedJob]) -> None:
    """Record in each item why the nodes cannot run its job. A failed check counts as a reason."""
    reports: dict[bytes, job_ops.Report] = {}
    failure = ""
    for item in items:
        if item.spec is None:
            continue
        probe = job_ops.JobFields(body=_probe(item.spec))
        key = msgspec.json.encode(probe.body)
        if key not in reports and not failure:
            try:
                reply = await client.call(job_ops.VALIDATE_JOB, probe, is_idempotent=True)
                reports[key] = reply.value
            except CronCordError as error:
                failure = f"The job was not checked against the nodes: {error.message}"
        report = reports.get(key)
        if report is None:
            item.cannot_run = [failure]
        elif report.placement:
            item.cannot_run = node_notes(
                item.spec.target, report.matching_nodes, report.node_warnings
            )


def _probe(spec: JobSpec) -> Json:
    """Return a job with only the fields that decide placement, so that many jobs share a check."""
    container = {"container": {"image": spec.container.image}} if spec.container.image else {}
    cpu_percent = spec.limits.cpu_percent
    return {
        "name": "import",
        "script": "true",
        "target": write_fields(spec.target),
        "tags": spec.tags,
        "user": spec.user,
        "secrets": spec.secrets,
        "limits": {"cpu_percent": cpu_percent} if cpu_percent else {},
        **container,
    }


def print_cannot_run(items: Iterable[ImportedJob]) -> bool:
    """Print the jobs that the nodes cannot run, by cause; return whether there are any."""
    names: dict[tuple[str, ...], list[str]] = {}
    for item in items:
        if item.spec and item.cannot_run and not item.refusal:
            names.setdefault(tuple(item.cannot_run), []).append(fmt.cell(item.spec.name))
    for causes, jobs in names.items():
        echo(paint(f"\nCannot run yet: {', '.join(jobs)}", "red"))
        for cause in causes:
            echo(f"  {fmt.printable(cause)}")
    if names:
        echo(f"\n{KEEP_OLD_SCHEDULER}")
    return bool(names)
