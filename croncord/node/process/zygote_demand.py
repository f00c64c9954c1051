"""Starts the Python zygote as soon as the node knows of a job that needs it.

A member knows all jobs. A worker knows its autonomous jobs, and those of its assigned runs.
"""

from collections.abc import Callable

from croncord.domain.model import JobSpec
from croncord.state.port import ReplicatedState


def needs_python_shim(spec: JobSpec) -> bool:
    """Predict `launcher.plan_of`. After a wrong guess, the first such run waits for the zygote."""
    if spec.container.image:
        return False
    limits = spec.limits
    has_secrets = spec.secrets or any(it.kind == "secret" for it in spec.parameters)
    has_limits = any((limits.memory_bytes, limits.processes, limits.open_files, limits.cpu_percent))
    has_priority = spec.nice != 0 or spec.ionice != "none"
    has_log_texts = spec.fail_on_text or spec.warn_on_text
    return any((has_secrets, has_limits, has_priority, has_log_texts, spec.run_like))


class ZygoteDemand:
    """Examines the jobs that have changed, until it has called `start_zygote`."""

    def __init__(self, replica: ReplicatedState, start_zygote: Callable[[], None]) -> None:
        self._replica = replica
        self._start_zygote = start_zygote
        self._is_met = False
        self._watched: object = None
        self._changed: set[str] = set()

    def on_state_change(self, *_: object) -> None:
        if not self._is_met and self._has_new_demand():
            self._is_met = True
            self._start_zygote()
        self._changed.clear()

    def _has_new_demand(self) -> bool:
        jobs = self._replica.state.jobs
        if jobs is not self._watched:  # a snapshot has replaced the state
            self._watched, self._changed = jobs, set(jobs)
            jobs.watch(self._changed)
        changed = filter(None, map(jobs.get, self._changed))
        return any(needs_python_shim(it.spec) for it in changed)
