# Replicated state: CONTRIBUTING.md says how to change it.
"""The notes and end times of pauses."""

from datetime import datetime
from typing import Final

from croncord.domain.model import Instant, Value
from croncord.state.state import ClusterState, FeatureTable
from croncord.text.timestamps import iso_utc

CLUSTER: Final = "cluster"


class PauseDetails(Value, frozen=True, kw_only=True):
    until: Instant | None = None
    note: str = ""


PAUSE_DETAILS = FeatureTable("pause_details", PauseDetails)
"""By job ID, or `CLUSTER`. An entry is removed with its pause, so it cannot end a later one."""
_NONE: Final = PauseDetails()


def pause_details(state: ClusterState, key: str) -> PauseDetails:
    return PAUSE_DETAILS.of(state).get(key, _NONE)


def set_pause_details(state: ClusterState, key: str, until: datetime | None, note: str) -> None:
    """Replace the end time. Without a new note, the earlier one stays.

    Pausing again without an end time makes the pause last until a resume. Editing other fields, or
    deleting and restoring the job, keeps the end time.
    """
    details = PauseDetails(until=until, note=note or pause_details(state, key).note)
    if details == _NONE:
        clear_pause_details(state, key)
    else:
        PAUSE_DETAILS.of(state)[key] = details


def clear_pause_end(state: ClusterState, key: str) -> None:
    set_pause_details(state, key, None, "")


def clear_pause_details(state: ClusterState, key: str) -> None:
    PAUSE_DETAILS.of(state).pop(key, None)


def audit_detail(until: datetime | None, note: str) -> str:
    return "; ".join(filter(None, (f"until {iso_utc(until)}" if until else "", note)))
