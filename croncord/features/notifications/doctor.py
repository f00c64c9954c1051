"""The checks that alerts are turned on and reach a channel, for `croncord doctor` and as warnings."""

import argparse
from collections.abc import Iterator

from croncord.cli import format as fmt
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.health import HealthCheck, named
from croncord.domain.notifications.alert_gaps import no_default_channel_text
from croncord.errors import CronCordError
from croncord.features.notifications import operations as ops
from croncord.operations import ReadInput
from croncord.text.format import count


def _checks(channels: ops.ChannelList) -> list[HealthCheck]:
    warnings = [*_channel_warnings(channels), *_event_warnings(channels)]
    return warnings or [HealthCheck("alerts", "ok", "a notification channel receives job failures")]


def _channel_warnings(channels: ops.ChannelList) -> Iterator[HealthCheck]:
    unreported = "no notification channel receives job failures"
    if not any(it.is_default for it in channels.items):
        jobs = channels.jobs_without_channel
        message = no_default_channel_text(jobs.names, jobs.total)
        if channels.items:
            advice = "Set a default channel with `croncord notification settings --channel NAME`."
        else:
            advice = "Create one with `croncord notification set-channel NAME TYPE --default`."
        yield _warning(message if channels.reports_failures else f"{unreported}; {message}", advice)
    elif not channels.reports_failures:
        advice = "Add `failure` to the default events: `croncord notification settings` takes one --on for each."
        yield _warning(unreported, advice)
    if channels.reports_failures and not channels.failure_channels_work:
        message = "every notification channel for job failures is failing"
        yield _warning(message, "See the errors with `croncord notification channels`.")


def _event_warnings(channels: ops.ChannelList) -> Iterator[HealthCheck]:
    for event, jobs in sorted(channels.jobs_without_event.items()):
        yield _warning(
            f"the `{event}` alert is turned off for {count(jobs.total, 'job')}: "
            f"{named(jobs.names, jobs.total)}",
            f"Turn it on with `croncord job edit NAME --add-notify-on {event}`, in the job's file, "
            "or in the cluster's default events if the job has no events of its own.",
        )


def _warning(message: str, advice: str) -> HealthCheck:
    return HealthCheck("alerts", "warning", message, advice)


def warn_of_alert_gaps(channels: Reply[ops.ChannelList]) -> None:
    """Print the warnings that apply to standard error."""
    for check in _checks(channels.value):
        if check.verdict != "ok":
            note(f"Warning: {fmt.printable(check.message)}. {check.advice}")


async def _alerts(client: Transport) -> list[HealthCheck]:
    """Run the checks if the token may list channels."""
    try:
        return _checks((await client.call(ops.LIST_CHANNELS, ReadInput(stale="allow"))).value)
    except CronCordError:
        return []


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _alerts])
