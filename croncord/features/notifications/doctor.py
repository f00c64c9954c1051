"""The check that a channel receives job failures, for `croncord doctor` and as a warning."""

import argparse

from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.features.notifications import operations as ops
from croncord.operations import ReadInput


def _failures_check(channels: Reply[ops.ChannelList]) -> HealthCheck | None:
    """Return the check for a channel list, or None if an earlier release sent the list."""
    if "reports_failures" not in channels.json:
        return None
    if channels.value.reports_failures and not channels.value.failure_channels_work:
        message = "every notification channel for job failures is failing"
        advice = "See the errors with `croncord notification channels`."
        return HealthCheck("alerts", "warning", message, advice)
    if channels.value.reports_failures:
        return HealthCheck("alerts", "ok", "a notification channel receives job failures")
    advice = (
        "Set a default channel with `croncord notification settings --channel NAME`, "
        "and keep the event `failure` turned on."
        if channels.value.items
        else "Create one with `croncord notification set-channel NAME TYPE --default`."
    )
    return HealthCheck("alerts", "warning", "no notification channel receives job failures", advice)


def warn_of_unreported_failures(channels: Reply[ops.ChannelList]) -> None:
    """Print the warning to standard error if it applies."""
    check = _failures_check(channels)
    if check is not None and check.verdict != "ok":
        note(f"Warning: {check.message}. {check.advice}")


async def _alerts(client: Transport) -> list[HealthCheck]:
    """Check that failures are reported, if the token may list channels."""
    try:
        check = _failures_check(await client.call(ops.LIST_CHANNELS, ReadInput(stale="allow")))
    except CronCordError:
        return []
    return [check] if check else []


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _alerts])
