"""Compares the workers that a command wakes with a recomputation of all workers' orders."""

from croncord.state.cluster.worker_orders import OrderChanges, OrderTracker, addresses_of


class WokenWorkers:
    """Treats every node as a connected worker."""

    def __init__(self):
        self._changes = OrderChanges()
        self._trackers = {}
        self._access = {}

    def overlooked(self, state):
        """Return the nodes that were not woken although their orders or their access changed."""
        members = addresses_of(state)
        woken = {it.name for it in self._changes.take(state, members)}
        changed = self._trackers.keys() - state.nodes.keys()
        for name in changed:
            self._changes.remove(self._trackers.pop(name))
        for name, node in state.nodes.items():
            if name not in self._trackers:
                self._trackers[name] = OrderTracker(name, (), lambda _: None)
                woken.add(name)
            tracker = self._trackers[name]
            access = (
                state.workers.get(name),
                state.worker_policies.digest,
                node.disk in state.removed,
            )
            if tracker.news(state, members) is not None or access != self._access[name]:
                changed.add(name)
            self._access[name] = access
            if name in woken:
                self._changes.put(tracker)
        return sorted(changed - woken)
