"""Downloads the artifacts of upstream runs into the layout of `$CRONCORD_UPSTREAM_FILES`.

Each job has one directory, which the runs of an every-node job share. If several of them stored the
same name, the last run's file keeps it, and the others get their node's name: `report@n1.csv`.
The runs of a `for_each` job get their item's index instead, as an item can be any text.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from croncord.domain.runs.record import Run
from croncord.protocol.artifacts import Listing, StoredFiles, name_of_directory
from croncord.protocol.ports import LogKey, ScriptOutputs, UpstreamFiles

_NAMED_MAX = 3


async def download(logs: ScriptOutputs, runs: Sequence[Run], directory: Path) -> UpstreamFiles:
    """Write the artifacts of the runs below an empty directory. Raises CronCordError, OSError."""
    stores = [StoredFiles(logs, LogKey(it.id, it.attempt), it.files, it.replicas) for it in runs]
    # Fetch all listings first, to fail before any large download.
    listings = [await store.listing() for store in stores]
    taken: dict[str, set[str]] = {}
    paths: dict[str, dict[str, str]] = {}
    omitted: dict[str, str] = {}
    for run, store, listing in reversed(list(zip(runs, stores, listings, strict=True))):
        job = name_of_directory(run)
        names = _claim_names(run, listing, taken.setdefault(job, set()))
        await store.save(directory / job, listing, names)
        paths[run.id] = {name: f"{job}/{path}" for name, path in names.items()}
        for name, path in paths[run.id].items():
            if (modified_ns := listing.modified_ns.get(name)) is not None:
                os.utime(directory / path, ns=(modified_ns, modified_ns))
        if cause := _omitted(run, listing):
            omitted[run.id] = cause
    return UpstreamFiles(directory=directory, paths=paths, omitted=omitted)


def _claim_names(run: Run, listing: Listing, taken: set[str]) -> dict[str, str]:
    """Return an unused path for each of a run's files, and add it to `taken`."""
    paths = {file.name: file.name for file in listing.files}
    duplicates = [name for name in paths if name in taken]
    taken.update(paths)
    for name in duplicates:
        with_node = _tagged(name, str(run.shard_index) if run.item else run.node or run.id)
        paths[name] = _tagged(name, run.id) if with_node in taken else with_node
        taken.add(paths[name])
    return paths


def _tagged(name: str, tag: str) -> str:
    """Insert a tag before the extensions, so that patterns such as `*.csv` still match."""
    start = name.rfind("/") + 1
    dot = name.find(".", start + 1)
    at = len(name) if dot < 0 else dot
    return f"{name[:at]}@{tag}{name[at:]}"


def _omitted(run: Run, listing: Listing) -> str:
    """Describe the artifacts that were not stored, for `CRONCORD_MISSING_INPUTS`."""
    if run.files.left_out and not listing.left_out:
        return "its artifacts could not be stored"
    lost = [f"{it.name[:100]}: {it.reason}" for it in listing.left_out if it.had_content]
    more = " and more" if len(lost) > _NAMED_MAX else ""
    return f"artifacts were not stored ({'; '.join(lost[:_NAMED_MAX])}{more})" if lost else ""
