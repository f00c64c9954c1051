"""The nodes on which some job would need the Python shim. They start its zygote ahead of the run."""

from croncord.domain.model import JobSpec, Target
from croncord.domain.runs.placement import matches
from croncord.state.state import ClusterState


def needs_python_shim(spec: JobSpec) -> bool:
    """Predict the node's choice. After a wrong guess, the first such run waits for the zygote."""
    if spec.container.image:
        return False
    limits = spec.limits
    has_secrets = spec.secrets or any(it.kind == "secret" for it in spec.parameters)
    has_limits = any((limits.memory_bytes, limits.processes, limits.open_files, limits.cpu_percent))
    has_priority = spec.nice != 0 or spec.ionice != "none"
    has_log_texts = spec.fail_on_text or spec.warn_on_text
    return any((has_secrets, has_limits, has_priority, has_log_texts, spec.run_like))


class PythonShimTargets:
    """Collects the targets of such jobs. It forgets none, because a zygote is never stopped."""

    def __init__(self) -> None:
        self._names: set[str] = set()
        self._by_labels: dict[frozenset[tuple[str, str]], Target] = {}
        self._watched: object = None
        self._changed: set[str] = set()

    def update(self, state: ClusterState) -> bool:
        """Examine the jobs that have changed, and return whether that has added a target."""
        if state.jobs is not self._watched:  # a snapshot has replaced the state
            self._watched = state.jobs
            self._changed = set(state.jobs)
            state.jobs.watch(self._changed)
        before = len(self._names), len(self._by_labels)
        for job in filter(None, map(state.jobs.get, self._changed)):
            if needs_python_shim(job.spec):
                self._add(job.spec.target)
        self._changed.clear()
        return before != (len(self._names), len(self._by_labels))

    def _add(self, target: Target) -> None:
        if target.nodes:
            self._names.update(target.nodes)
        else:
            self._by_labels[frozenset(target.labels.items())] = target

    def include(self, state: ClusterState, name: str) -> bool:
        node = state.nodes.get(name)
        if node is None or not node.runs_jobs:
            return False
        return name in self._names or any(matches(it, node) for it in self._by_labels.values())
