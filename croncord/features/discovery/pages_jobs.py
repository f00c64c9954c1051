"""What the pages of jobs say about adopted and released entries. No node is asked for it."""

from collections.abc import Callable, Sequence

from aiohttp import web

from croncord.features.discovery.pages_inventory import PATH, ROWS
from croncord.operations.jobs import JobAnswer
from croncord.state.adoptions.table import ADOPTIONS, Adoption, scheduler_of
from croncord.web.pages.frame import Frame, Part
from croncord.web.query import address


async def adoption_note(frame: Frame, _request: web.Request, job: JobAnswer) -> Part | None:
    adoption = ADOPTIONS.of(frame.services.replica.state).get(job.id)
    if adoption is None:
        return None
    return "adoption_note.html", {
        "job": job,
        "adoption": adoption,
        "scheduler": scheduler_of(adoption.entry.kind),
        "entry_id": _entry_id(adoption),
    }


async def deletion_warning(
    frame: Frame, _request: web.Request, jobs: Sequence[JobAnswer]
) -> Part | None:
    def is_only_owner(it: Adoption) -> bool:
        return it.phase in ("adopting", "adopted") and not (it.is_canceled or it.has_conflict)

    return _warning(frame, "release", jobs, is_only_owner)


async def resume_warning(
    frame: Frame, _request: web.Request, jobs: Sequence[JobAnswer]
) -> Part | None:
    paused = [job for job in jobs if job.paused]
    return _warning(frame, "adopt", paused, lambda it: it.phase in ("released", "failed"))


def _warning(
    frame: Frame, action: str, jobs: Sequence[JobAnswer], applies: Callable[[Adoption], bool]
) -> Part | None:
    """Name the jobs to which the warning applies, and offer the `action` that removes the risk."""
    table = ADOPTIONS.of(frame.services.replica.state)
    found = {job.name: it for job in jobs if (it := table.get(job.id)) and applies(it)}
    if not found:
        return None
    fits = len(found) <= ROWS
    preview = address(f"{PATH}/{action}", {"id": [*map(_entry_id, found.values())]}) if fits else ""
    return "adoption_warning.html", {"action": action, "adoptions": found, "preview": preview}


def _entry_id(adoption: Adoption) -> str:
    return f"{adoption.node}:{adoption.entry.id}"
