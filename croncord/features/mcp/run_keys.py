"""Idempotency keys of `run_job`. Models choose keys such as `run-1`, so each token has its own."""

import hashlib
from typing import NamedTuple

from croncord.errors import NotFound
from croncord.service import Caller, Services


class RunKey(NamedTuple):
    stored: str
    """The idempotency key of the run."""
    is_known: bool
    """The token has already started a run with it."""


def run_key(services: Services, caller: Caller, job_id: str, key: str) -> RunKey:
    """Return the key for a token's request. Uses the local state, so read the state first."""
    state = services.state_client.state
    scoped = "mcp#" + hashlib.sha256(f"{caller.name}\x00{key}".encode()).hexdigest()
    if f"{job_id}/{scoped}" in state.keys:
        return RunKey(scoped, is_known=True)
    # A stored key can also be as the token gave it.
    if run_id := state.keys.get(f"{job_id}/{key}"):
        is_own = _is_own_run(services, caller, run_id)
        return RunKey(key if is_own else scoped, is_known=is_own)
    return RunKey(scoped, is_known=False)


def _is_own_run(services: Services, caller: Caller, run_id: str) -> bool:
    try:
        return services.runs.row(services.state_client.state, caller, run_id).by == caller.name
    except NotFound:  # retention has deleted the run record
        return False
