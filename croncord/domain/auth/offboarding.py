"""Text that lists the credentials created by a removed user or a revoked API token."""

from collections.abc import Mapping, Sequence
from typing import Any


def leftovers(
    created: Mapping[str, Sequence[Mapping[str, Any]]], creator: str
) -> list[tuple[str, list[str]]]:
    """Group the names under headings. `created` must be read before the creator's removal."""
    urls: dict[bool, list[str]] = {True: [], False: []}
    for it in created["webhooks"]:
        urls[it["created_by"] == creator].append(f"{it['name']} (job {it['job']})")
    kind = creator.partition(":")[0]
    groups = [
        (
            f"API tokens created by this {kind} remain valid",
            [it["name"] for it in created["tokens"]],
        ),
        ("Webhooks and ping URLs created with those tokens still work", urls[False]),
        (f"Webhooks and ping URLs created by this {kind} have stopped working", urls[True]),
    ]
    return [(heading, names) for heading, names in groups if names]
