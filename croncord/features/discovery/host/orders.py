"""The checks and results that orders for crontab lines and for timers share."""

from typing import Final

import msgspec
from msgspec.structs import replace

from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.masking import shown
from croncord.features.discovery.messages import Order, Result

GONE: Final = "the entry is no longer on the host, or cannot run there, so the job keeps running"


def fingerprint(found: Found) -> str:
    """Return a digest of all that the entry's job gets from the host, such as variables."""
    assert found.spec is not None
    return short_digest(msgspec.json.encode(replace(found.spec, name=""), order="sorted"))


def why_not_adoptable(machine: Machine, order: Order, found: Found | None) -> str:
    if order.action == "cancel":
        return "the adoption was canceled"
    if found is None:
        return "the entry was changed or removed after the preview, so nothing was written"
    if obstacle := machine.read_only or found.entry.obstacle:
        return obstacle
    if not found.entry.is_active or found.spec is None:
        return "another job has adopted the entry"
    if fingerprint(found) != order.entry.fingerprint:
        return (
            "the entry's settings were changed after the preview, or CronCord was upgraded, "
            "so nothing was written"
        )
    return ""


def refused(reason: str) -> Result:
    return Result(outcome="refused", reason=shown(reason))


def waiting(reason: str) -> Result:
    return Result(outcome="wait", reason=shown(reason))
