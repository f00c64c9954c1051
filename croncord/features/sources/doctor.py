"""The check of `croncord doctor` that git sources are syncing.

The cluster's health only warns about a source, but `doctor` fails and prints the cause.
"""

import argparse

from croncord.client.http import Transport
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.features.sources.display import FAILING_STATES
from croncord.features.sources.operations import LIST_SOURCES
from croncord.operations import ReadInput


async def _sources(client: Transport) -> list[HealthCheck]:
    try:
        sources = (await client.call(LIST_SOURCES, ReadInput(stale="allow"))).value.items
    except CronCordError:  # no permission or a problem that other checks report
        return []
    return [
        HealthCheck(
            "sources",
            "warning" if it.state == "held" else "bad",
            f"source {it.name} is not synced: {it.message}",
            f"croncord source show {it.name}",
        )
        for it in sources
        if it.state in FAILING_STATES
    ]


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _sources])
