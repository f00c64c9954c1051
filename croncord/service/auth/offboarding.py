"""The API tokens, webhooks, ping URLs and delayed runs that a user or token created, for offboarding."""

from collections import defaultdict
from collections.abc import Iterable

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Token
from croncord.operations import auth as ops
from croncord.service import Services
from croncord.service.auth.job_permissions import webhook_problem
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.auth.accounts import dependent_tokens, find_account


class OffboardingService:
    """Follows `created_by` from a user or token."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._access = services.access
        self._policy = services.policy

    @implements(ops.LIST_CREDENTIALS)
    async def created_by(self, caller: Caller, query: ops.CreatorQuery) -> ops.CreatedCredentials:
        """Return what `user:NAME` or `token:NAME` created, even if it no longer exists."""
        caller.require_token_management()
        creator = query.created_by or caller.name
        state = await self._state_client.read()
        account = find_account(state, creator)
        if not (isinstance(account, Token) and caller.may_manage_tokens_of(account.user)):
            caller.require("admin")
        now = self._state_client.now()
        dependent = dependent_tokens(state, account)
        ending = {creator, *(f"token:{token.name}" for token in dependent)}
        found = {it.id: it for it in (*dependent, *_descendants(state.tokens.values(), creator))}
        tokens = [it for it in found.values() if caller.may_manage_tokens_of(it.user)]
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
            if run.by in ending
        ]
        return ops.CreatedCredentials(
            tokens=[
                ops.CreatedToken.of(it, is_dependent=f"token:{it.name}" in ending)
                for it in sorted(tokens, key=lambda it: it.name)
                if not self._policy.is_expired(it, now)
            ],
            webhooks=sorted(webhooks, key=lambda it: (it.job, it.name)),
            delayed_runs=sorted(delayed_runs, key=lambda it: (it.due_at, it.id)),
        )


def _descendants(tokens: Iterable[Token], creator: str) -> list[Token]:
    """Return the tokens that a creator made, and the tokens that those made."""
    made_by: defaultdict[str, list[Token]] = defaultdict(list)
    for token in tokens:
        made_by[token.created_by].append(token)
    found = made_by.pop(creator, [])
    if creator.startswith("user:"):
        # The user's own tokens, such as `ada/laptop`, may have ended with the user.
        own = f"token:{creator.removeprefix('user:')}/"
        for name in [it for it in made_by if it.startswith(own)]:
            found += made_by.pop(name)
    for token in found:  # the list grows during iteration
        found.extend(made_by.pop(f"token:{token.name}", ()))
    return [token for token in found if f"token:{token.name}" != creator]
