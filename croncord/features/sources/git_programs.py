"""A voter's health check that it could sync every source if it became the leader."""

import shutil
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Final

from croncord.domain.health import HealthCheck
from croncord.jobfiles.formats import format_of
from croncord.state.port import Replica
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

_ADVICE: Final = {
    "git": "Install the package git.",
    "ssh": "Install the package openssh-client (on RHEL, openssh-clients).",
    "PyYAML": "Run `pip install 'croncord[yaml]'` in the node's Python environment.",
}


class ProgramCheck:
    """Runs with every heartbeat, so it looks at the jobs only after a source has changed."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._stamps: list[str] = []
        self._needed: set[str] = set()

    def checks(self) -> Iterator[HealthCheck]:
        state = self._replica.state
        stamps = [it.stamp for it in SOURCES.of(state).values()]
        if not stamps or self._replica.status().role == "observer":
            return
        if stamps != self._stamps:
            self._stamps = stamps
            self._needed = set(_needed(state))
        for name, advice in _ADVICE.items():
            if name in self._needed and not _is_installed(name):
                message = (
                    f"{name} is not installed, so git sources fail while this node is the leader"
                )
                yield HealthCheck("sources", "warning", message, advice)


def _needed(state: ClusterState) -> Iterator[str]:
    yield "git"
    if any(it.credential and it.credential.kind == "ssh_key" for it in SOURCES.of(state).values()):
        yield "ssh"
    files = (it.file for it in MANAGED_JOBS.of(state).values() if not it.is_orphaned)
    if not _is_installed("PyYAML") and "YAML" in map(format_of, files):
        yield "PyYAML"


def _is_installed(name: str) -> bool:
    return bool(find_spec("yaml") if name == "PyYAML" else shutil.which(name))
