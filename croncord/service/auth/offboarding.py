"""The API tokens, webhooks, ping URLs and delayed runs that a user or token created, for offboarding."""

from collections import defaultdict

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Token
from croncord.operations import auth as ops
from croncord.service import Services
from croncord.service.auth.job_permissions import webhook_problem
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements


class OffboardingService:
    """Follows `created_by` from a user or token."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._access = services.access
        self._policy = services.policy

    @implements(ops.LIST_CREDENTIALS)
    async def created_by(self, caller: Caller, query: ops.CreatorQuery) -> ops.CreatedCredentials:
        """Return what `user:NAME` or `token:NAME` created, even if it no longer exists."""
        caller.require("admin")
        creator = query.created_by or caller.name
        state = await self._state_client.read()
        now = self._state_client.now()
        tokens = _descendants(list(state.tokens.values()), creator)
        creators = {creator, *(f"token:{token.name}" for token in tokens)}
        webhooks = [
            ops.CreatedWebhook.of(address, job=job.name)
            async for job_id, addresses in paced(list(state.addresses.items()))
            for address in addresses
            if address.created_by in creators
            and (job := state.jobs.get(job_id)) is not None
            and not webhook_problem(
                job, address, self._access.maker(address.created_by, address.created_at)
            )
        ]
        delayed_runs = [
            ops.RequestedRun.of(run)
            async for job_id in paced(list(state.jobs_with_later_runs()))
            for run in state.later_runs(job_id)
            if run.by == creator
        ]
        return ops.CreatedCredentials(
            tokens=[
                ops.CreatedToken.of(it) for it in tokens if not self._policy.is_expired(it, now)
            ],
            webhooks=sorted(webhooks, key=lambda it: (it.job, it.name)),
            delayed_runs=sorted(delayed_runs, key=lambda it: (it.due_at, it.id)),
        )


def _descendants(tokens: list[Token], creator: str) -> list[Token]:
    """Return the tokens that a creator made, and the tokens that those made, by name."""
    made_by: defaultdict[str, list[Token]] = defaultdict(list)
    for token in tokens:
        made_by[token.created_by].append(token)
    found = made_by.pop(creator, [])
    for token in found:  # the list grows during iteration
        found.extend(made_by.pop(f"token:{token.name}", ()))
    others = (token for token in found if f"token:{token.name}" != creator)
    return sorted(others, key=lambda token: token.name)
