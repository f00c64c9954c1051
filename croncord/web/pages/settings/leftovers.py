"""The flash message about credentials that outlive the user or token that created them."""

from itertools import accumulate
from typing import Final
from urllib.parse import quote

from croncord.operations import auth as ops
from croncord.service import Caller, Services
from croncord.service.auth.offboarding import OffboardingService

_NAMES_CHARACTERS_MAX: Final = 800
"""Limit per URL-encoded list in a flash message, which is stored in a cookie."""


async def leftovers_text(services: Services, caller: Caller, creator: str) -> str:
    created = await services.get(OffboardingService).created_by(
        caller, ops.CreatorQuery(created_by=creator)
    )
    groups = created.summary(creator)
    return "".join(f" {heading}: {_first_names(names)}." for heading, names in groups)


def _first_names(names: list[str]) -> str:
    lengths = accumulate(len(quote(f"{name}, ")) for name in names)
    shown = [name for name, end in zip(names, lengths, strict=True) if end <= _NAMES_CHARACTERS_MAX]
    more = [f"{len(names) - len(shown)} not shown"] if shown != names else []
    return ", ".join(shown + more)
