"""The check of `croncord doctor` that business calendars have not run out of dates."""

import argparse

from croncord.client.http import Transport
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.features.calendars.operations import LIST_CALENDARS
from croncord.operations import ReadInput


async def _calendars(client: Transport) -> list[HealthCheck]:
    try:
        calendars = (await client.call(LIST_CALENDARS, ReadInput(stale="allow"))).value.items
    except CronCordError:  # the other checks report a cluster that cannot be read
        return []
    return [
        HealthCheck(
            "calendars",
            "warning",
            f"business calendar {it.name} has no date in the next twelve months",
            "Add the upcoming dates with `croncord calendar set` or `croncord calendar import`.",
        )
        for it in calendars
        if it.needs_dates
    ]


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _calendars])
