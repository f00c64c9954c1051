"""The check of `croncord doctor` that names the jobs which an earlier release adopted."""

import argparse
from typing import Final

from croncord.client.http import Transport
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.features.discovery.operations import LIST_OUTDATED_JOBS
from croncord.operations import ReadInput

_NAMES_MAX: Final = 20


async def _outdated(client: Transport) -> list[HealthCheck]:
    try:
        names = (await client.call(LIST_OUTDATED_JOBS, ReadInput(stale="allow"))).value.items
    except CronCordError:  # no permission, an older release, or a problem that other checks report
        return []
    if not names:
        return []
    more = f" and {len(names) - _NAMES_MAX:,} more" if names[_NAMES_MAX:] else ""
    text = (
        "jobs that were adopted before the upgrade may lack their host's variables and limits, "
        f"cron's email and the catch-up of missed times: {', '.join(names[:_NAMES_MAX])}{more}"
    )
    return [HealthCheck("adoptions", "warning", text, "croncord discover update --all")]


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _outdated])
