"""Records of adopted entries, stored without a host."""

from msgspec.structs import replace

from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions
from croncord.state.adoptions.table import ADOPTIONS, AdoptedEntry, Adoption

ENTRY = AdoptedEntry(
    id="3fa9c2d1e0", kind="crontab", file="/etc/cron.d/shop", user="root", schedule="* * * * *"
)
REQUEST = "r1"


def set_adoption(state, job_id, at, *, paused=None, **fields):
    """Return the command that changes the job's record, or adds one for an adopted entry on n1."""
    record = ADOPTIONS.of(state).get(job_id) or Adoption(
        node="n1",
        entry=ENTRY,
        job_id=job_id,
        phase="adopted",
        request=REQUEST,
        requested_at=at,
        requested_by="user:ada",
    )
    change = AdoptionChange(adoption=replace(record, **fields), paused=paused)
    return ChangeAdoptions(at=at, by="node:n1", changes=(change,))
