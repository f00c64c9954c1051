"""Probe of the other members from a stopped node, before a recovery."""

import asyncio
from collections.abc import Mapping
from typing import Final

import aiohttp
from yarl import URL

from croncord.errors import Conflict

ANSWER_SECONDS: Final = 5.0


async def look_for(members: Mapping[str, str]) -> dict[str, bool]:
    """Return the members that respond, each with whether it reports itself as ready."""
    # The endpoint is public and no secret is sent, so neither side is authenticated.
    connector = aiohttp.TCPConnector(ssl=False)
    timeout = aiohttp.ClientTimeout(total=ANSWER_SECONDS)
    async with aiohttp.ClientSession(
        connector=connector, timeout=timeout, trust_env=False
    ) as session:
        answers = await asyncio.gather(*(_is_ready(session, url) for url in members.values()))
    found = zip(members, answers, strict=True)
    return {name: answer for name, answer in found if answer is not None}


async def _is_ready(session: aiohttp.ClientSession, url: str) -> bool | None:
    """Return whether the node's cluster has a leader; None if the node does not respond."""
    try:
        async with session.get(URL(url) / "readyz", allow_redirects=False) as answer:
            return bool((await answer.json())["ready"])
    except (aiohttp.ClientError, OSError, ValueError, KeyError, TypeError):
        return None


def check_majority_is_lost(own: str, voters: frozenset[str], alive: Mapping[str, bool]) -> None:
    """Raise Conflict if the cluster has a quorum, or would have one once this node starts."""
    if led := sorted(name for name, is_ready in alive.items() if is_ready):
        raise Conflict(
            f"the cluster is working and has a leader ({_list(led)}); nothing was changed",
            hint=f"Start {own} normally and it will rejoin automatically. If its data is unusable, run `croncord "
            f"node remove {own}` on a running node, then join {own} again with an empty data directory.",
        )
    responding = sorted(voters & alive.keys())
    majority = len(voters) // 2 + 1
    if len(responding) + 1 >= majority:
        raise Conflict(
            f"quorum is not lost: {_list(responding)}, so starting {own} brings up a majority of the {len(voters)} "
            "voters; nothing was changed",
            hint=f"Start {own} normally. If one of the responding nodes has unusable data, stop that node first.",
        )


def _list(names: list[str]) -> str:
    return f"{', '.join(names)} {'is' if len(names) == 1 else 'are'} responding"
