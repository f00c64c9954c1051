"""The checks of `croncord doctor` for adopted jobs that lack what a new adoption gets."""

import argparse
import shlex
from typing import Final

from croncord.client.http import Transport
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.features.discovery.operations import LIST_OUTDATED_JOBS
from croncord.operations import ReadInput

_NAMES_MAX: Final = 20


async def _outdated(client: Transport) -> list[HealthCheck]:
    try:
        found = (await client.call(LIST_OUTDATED_JOBS, ReadInput(stale="allow"))).value
    except CronCordError:  # no permission, or a problem that other checks report
        return []
    checks = []
    if names := found.unconfirmed_code:
        text = (
            "adopted jobs run as their host's user with a script or variables by an author who could "
            f"not have chosen that user: {', '.join(names[:_NAMES_MAX])}{_more(names)}"
        )
        review = f"croncord discover update {shlex.join(names[:_NAMES_MAX])}"
        checks.append(HealthCheck("adopted code", "warning", text, review))
    if names := found.items:
        text = (
            "jobs that were adopted before the upgrade may lack their host's variables and limits, "
            f"cron's email and the catch-up of missed times: {', '.join(names[:_NAMES_MAX])}{_more(names)}"
        )
        checks.append(HealthCheck("adoptions", "warning", text, "croncord discover update --all"))
    if names := found.not_autonomous:  # no warning, because it may be the user's choice
        text = (
            "some adopted jobs do not start while their node is cut off; to change that, run "
            f"`croncord job edit --autonomous {shlex.join(names[:_NAMES_MAX])}`{_more(names)}"
        )
        checks.append(HealthCheck("autonomy", "ok", text))
    return checks


def _more(names: list[str]) -> str:
    return f" and {len(names) - _NAMES_MAX:,} more" if names[_NAMES_MAX:] else ""


def add_verbs(doctor: argparse.ArgumentParser) -> None:
    doctor.set_defaults(feature_checks=[*doctor.get_default("feature_checks"), _outdated])
