# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for webhooks and ping URLs."""

import msgspec

from croncord.state.access_commands import PutJobAddress, WithdrawJobAddress
from croncord.state.state import ClusterState, Outcome, refuse

ADDRESSES_OF_JOB_MAX = 50


def put_job_address(state: ClusterState, command: PutJobAddress) -> Outcome:
    made = command.made
    if command.job_id not in state.jobs:
        return refuse(
            "not_found", "the job no longer exists", before="the job was deleted meanwhile"
        )
    known = state.addresses.get(command.job_id, ())
    if any(address.name == made.name for address in known):
        return refuse(
            "conflict",
            f"the job already has a webhook or ping URL named {made.name!r}",
            "name",
            before=f"the job has an address named {made.name!r} already",
        )
    if len(known) >= ADDRESSES_OF_JOB_MAX:
        return refuse(
            "conflict",
            f"the job has reached the limit of {len(known)} webhooks and ping URLs; revoke one first",
            before=f"the job has {len(known)} addresses; withdraw one first",
        )
    state.addresses[command.job_id] = (*known, made)
    return Outcome(made)


def withdraw_job_address(state: ClusterState, command: WithdrawJobAddress) -> Outcome:
    known = state.addresses.get(command.job_id, ())
    kept = tuple(address for address in known if address.id != command.address_id)
    if len(kept) == len(known):
        return refuse(
            "not_found",
            "the job has no such webhook or ping URL",
            before="the job has no such address",
        )
    if kept:
        state.addresses[command.job_id] = kept
    else:
        del state.addresses[command.job_id]
    return Outcome(next(address for address in known if address.id == command.address_id))


def use_job_address(state: ClusterState, job_id: str, address_id: str, **changes: object) -> bool:
    """Record a use of a webhook or ping URL. Return whether it exists."""
    known = state.addresses.get(job_id, ())
    if all(address.id != address_id for address in known):
        return False
    state.addresses[job_id] = tuple(
        msgspec.structs.replace(address, **changes) if address.id == address_id else address
        for address in known
    )
    return True
