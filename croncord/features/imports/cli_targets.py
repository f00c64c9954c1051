"""Detection of imported jobs whose target matches no node."""

from collections.abc import Iterable, Sequence

import msgspec

from croncord.cli import format as fmt
from croncord.cli.output import echo, note, paint
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.fields import write_fields
from croncord.domain.model import JobSpec
from croncord.errors import CronCordError


async def without_node(client: Client, specs: Iterable[JobSpec]) -> list[str]:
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
                report = await client.post(f"{path_of('jobs')}:validate", probe, repeatable=True)
            except CronCordError as error:
                note(f"note: the jobs' targets were not checked: {error.message}")
                break
            is_unmatched[key] = bool(report["placement"]) and not report["matching_nodes"]
        if is_unmatched[key]:
            names.append(spec.name)
    return names


def print_without_node(names: Sequence[str]) -> None:
    """Print the jobs that no node can run, if any."""
    if names:
        echo(paint(f"No node can run these jobs yet: {', '.join(map(fmt.cell, names))}.", "yellow"))
