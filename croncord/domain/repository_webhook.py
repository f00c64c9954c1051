# Replicated state: CONTRIBUTING.md says how to change it.
"""The settings of a webhook that receives GitHub or GitLab events."""

from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.model import Label, Value

Forge = Literal["github", "gitlab"]
Globs = Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)]
EVENT_VARIABLES: Final = (
    "WEBHOOK_EVENT",
    "WEBHOOK_ACTION",
    "WEBHOOK_REPOSITORY",
    "WEBHOOK_REF",
    "WEBHOOK_BRANCH",
    "WEBHOOK_TAG",
    "WEBHOOK_COMMIT",
)
"""The environment variables that describe a repository event to the run that it starts."""


class RepositoryHook(Value, frozen=True, kw_only=True):
    """The sender of a webhook's deliveries, and the deliveries that start the job."""

    sender: Forge
    salt: str
    """Combined with the key in the webhook's URL, which is not stored, to derive the shared
    secret."""
    events: Globs
    branches: Globs = ()
    """Empty means no filter."""
