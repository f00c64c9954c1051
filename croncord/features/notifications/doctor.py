"""The check that a channel receives job failures, for `croncord doctor` and as a warning."""

import argparse
from collections.abc import Mapping
from typing import Any

from croncord.cli.output import note
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError


def failures_check(channels: Mapping[str, Any]) -> HealthCheck | None:
    """Return the check for a channel list, or None if an earlier release sent the list."""
    if "reports_failures" not in channels:
        return None
    if channels["reports_failures"]:
        return HealthCheck("alerts", "ok", "a notification channel receives job failures")
    advice = (
        "Set a default channel with `croncord notification settings --channel NAME`, "
        "and keep the event `failure` turned on."
        if channels["items"]
        else "Create one with `croncord notification set-channel NAME TYPE --default`."
    )
    return HealthCheck("alerts", "warning", "no notification channel receives job failures", advice)


async def list_of_channels(client: Client, *, stale: bool = False) -> Any:
    """Fetch the channel list. With `stale`, the node responds even without a leader."""
    return await client.get(
        path_of("notifications", "channels"), {"stale": "allow"} if stale else {}
    )


def warn_of_unreported_failures(channels: Mapping[str, Any]) -> None:
    """Print the warning to standard error if it applies."""
    check = failures_check(channels)
    if check is not None and check.verdict != "ok":
        note(f"Warning: {check.message}. {check.advice}")


async def _alerts(client: Client) -> list[HealthCheck]:
    """Check that failures are reported, if the token may list channels."""
    try:
        check = failures_check(await list_of_channels(client, stale=True))
    except CronCordError:
        return []
    return [check] if check else []


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _alerts])
