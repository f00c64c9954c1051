# Replicated state: CONTRIBUTING.md says how to change it.
"""The command that records the last use of an API token."""

import msgspec

from croncord.state.access_commands import RecordTokenUse
from croncord.state.state import ClusterState, Outcome


def record_token_use(state: ClusterState, command: RecordTokenUse) -> Outcome:
    """Store the day, unless the token was revoked in the meantime."""
    token = state.tokens.get(command.token_id)
    if token is not None:
        state.tokens[token.id] = msgspec.structs.replace(token, last_used_on=command.day)
    return Outcome(None)
