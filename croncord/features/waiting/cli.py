"""`croncord run release`: end the wait of a run."""

from typing import Any

from croncord.cli.calling import add_operation
from croncord.cli.parser import Verbs
from croncord.features.waiting.operations import RELEASE_RUN


def add_verbs(verbs: Verbs[Any]) -> None:
    add_operation(
        verbs,
        "release",
        RELEASE_RUN,
        "Released run {run}.",
        "start a run that is waiting for other jobs or for files",
        example="croncord run release 06kh1v7qbs8n2g5m9k3d0r4c",
    )
