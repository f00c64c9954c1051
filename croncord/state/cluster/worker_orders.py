"""The subset of the replicated state that a member sends to a worker.

The worker rebuilds it into a `ClusterState`, which its agent reads like a member's. It contains
only the worker, its runs and what those need. For an attempt that the worker has only reported or
reconnected, it has the job version only if the worker may run that version.
"""

from collections.abc import Callable, Iterable, Iterator

from croncord.domain.delegation import Delegation
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.protocol.ports import LogKey
from croncord.protocol.worker import DelegationNews, Orders
from croncord.state.adoptions.table import is_adopted_on
from croncord.state.cluster.reservations import is_accepted
from croncord.state.runs.concurrency import overlapping_with_node, running_beside
from croncord.state.runs.reconnecting import lost_attempt
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import cause_chain, upstream_ids


def is_worker(node: Node) -> bool:
    """Check whether a node is a worker, which has no state copy, logs or address."""
    return node.role == "worker"


def was_given_to_worker(run: Run, node: Node) -> bool:
    """Check whether a member got this run while it was a worker, so has no copy of the logs."""
    return not is_worker(node) and bool(run.replicas) and node.name not in run.replicas


def members_of(state: ClusterState) -> tuple[str, ...]:
    """Return the names of the members, which store the state and logs."""
    return state.nodes.index.members


def addresses_of(state: ClusterState) -> dict[str, str]:
    """Return the members' HTTP addresses by name, for workers to connect to."""
    nodes = (state.nodes[name] for name in members_of(state))
    return {node.name: node.http for node in nodes if not node.joining}


class OrderTracker:
    """Tracks what was sent to one connected worker and computes its updates."""

    def __init__(
        self, name: str, active_attempts: Iterable[LogKey], row: Callable[[str], Run | None]
    ) -> None:
        """`active_attempts` are the worker's active attempts. `row` looks up a run in the run history."""
        self.name = name
        self.expects_python_shim = False
        """For the next orders. All trackers of a member share one `PythonShimTargets`."""
        self._active_attempts = set(active_attempts)
        self._find_run = row
        self._last_sent: tuple[object, ...] = ()
        self._jobs: set[tuple[str, int]] = set()
        """Definitions that the worker has, by id and version."""
        self._absent: set[str] = set()
        """Upstream runs whose records this member did not have for the last orders."""
        self._holds_back = False
        self._delegations: dict[str, Delegation] | None = None
        """Those that the worker has, by job ID; None before the first orders."""

    @property
    def run_ids(self) -> set[str]:
        """The runs in the last orders."""
        return {key.run_id for key in self._active_attempts}

    @property
    def is_waiting(self) -> bool:
        """Whether the last orders lack a run that other runs block, or an upstream record."""
        return self._holds_back or bool(self._absent)

    def news(self, state: ClusterState, members: dict[str, str]) -> Orders | None:
        """Return new orders, or None if nothing changed. The worker must be in the state.

        `members` is the result of `addresses_of`.
        """
        is_first = self._delegations is None
        if is_first:
            self._add_lost_delegated_runs(state)
        delegations = self._delegation_news(state)
        mine, lost = self._runs_to_send(state)
        runs = tuple(mine.values())
        jobs = _definitions(state, state.nodes[self.name], (*runs, *lost))
        names = sorted({name for job in jobs for name in job.spec.secrets})
        secrets = tuple(state.secrets[name] for name in names if name in state.secrets)
        versions = {(job.id, job.version) for job in jobs}
        for_node = (state.nodes[self.name], state.level, members, self.expects_python_shim)
        contents = (for_node, mine, lost, versions, secrets)
        is_same = delegations is None and contents == self._last_sent
        if is_same and not self._has_absent_run_arrived():
            return None
        self._last_sent = contents
        known, self._jobs = self._jobs, versions
        return Orders(
            cluster_id=state.cluster_id,
            level=state.level,
            node=state.nodes[self.name],
            runs=runs,
            lost=tuple(lost),
            jobs=tuple(job for job in jobs if (job.id, job.version) not in known),
            before=self._earlier_runs(state, runs),
            secrets=secrets,
            adopted=tuple(job.id for job in jobs if is_adopted_on(state, self.name, job.id)),
            delegations=delegations,
            expects_python_shim=self.expects_python_shim,
            members=members,
        )

    def _has_absent_run_arrived(self) -> bool:
        """Whether the run history now has an upstream run that the last orders lacked."""
        return any(self._find_run(run_id) for run_id in self._absent)

    def _add_lost_delegated_runs(self, state: ClusterState) -> None:
        """Follow the lost runs that the worker has started by itself.

        It may not have named them, because the answer to its last report may not have reached it.
        """
        own = (it for it in state.lost.values() if it.delegated_to == self.name)
        reasons = Reason.NODE_DOWN, Reason.RESTORED
        self._active_attempts |= {LogKey(it.id, 1) for it in own if it.reason in reasons}

    def _runs_to_send(self, state: ClusterState) -> tuple[dict[str, Run], list[Run]]:
        """Return the worker's open runs by ID and its lost runs, and forget all other attempts."""
        given = state.runs_of_node(self.name)
        mine = {run.id: run for run in given if _may_be_taken(state, run)}
        self._holds_back = len(mine) < len(given)
        assigned = {LogKey(run.id, run.attempt) for run in mine.values()}
        self._active_attempts |= assigned
        lost = []
        for key in sorted(self._active_attempts - assigned):
            if not self._is_lost_here(state, key):
                self._active_attempts.discard(key)
            elif key.run_id in state.open_runs:  # the attempt is lost, but its run is retried
                mine[key.run_id] = state.open_runs[key.run_id]
            else:
                lost.append(state.lost[key.run_id])
        return mine, lost

    def _is_lost_here(self, state: ClusterState, key: LogKey) -> bool:
        if lost_attempt(state, self.name, key.run_id, key.attempt) is not None:
            return True
        # A run of a purged job cannot reconnect, but its node needs the record for a kill or result.
        run = state.lost.get(key.run_id)
        return run is not None and (run.delegated_to, run.attempt) == (self.name, key.attempt)

    def _delegation_news(self, state: ClusterState) -> DelegationNews | None:
        now = state.delegations.of_node(self.name)
        sent = self._delegations or {}
        if now == self._delegations:
            return None
        is_whole = self._delegations is None or not sent.keys() <= now.keys()
        self._delegations = dict(now)
        changed = tuple(it for job_id, it in now.items() if it is not sent.get(job_id))
        new = (it for it in changed if it.job_id not in sent or it.terms != sent[it.job_id].terms)
        return DelegationNews(
            changed=changed,
            jobs=tuple(state.jobs[it.job_id] for it in new if not it.terms.is_recalled),
            job_ids=tuple(now) if is_whole else None,
        )

    def _earlier_runs(self, state: ClusterState, runs: Iterable[Run]) -> tuple[Run, ...]:
        """Return the upstream runs of the worker's runs, and the runs that caused them."""
        found: dict[str, Run | None] = {}

        def find(run_id: str) -> Run | None:
            if run_id not in found:
                found[run_id] = state.run(run_id) or self._find_run(run_id)
            return found[run_id]

        for run in runs:
            for run_id in upstream_ids(run):
                find(run_id)
            cause_chain(run, find)
        self._absent = {run_id for run_id, run in found.items() if run is None}
        return tuple(filter(None, found.values()))


class OrderChanges:
    """Finds the connected workers whose orders or access may have changed, without visiting others."""

    def __init__(self) -> None:
        self._state: ClusterState | None = None
        self._changed_runs: set[str] = set()
        self._changed_nodes: set[str] = set()
        self._changed_delegations: set[str] = set()
        self._for_all: tuple[object, ...] = ()
        self._for_runs: tuple[object, ...] = ()
        self._by_name: dict[str, set[OrderTracker]] = {}
        self._by_run: dict[str, set[OrderTracker]] = {}
        self._run_ids: dict[OrderTracker, set[str]] = {}
        self._waiting: set[OrderTracker] = set()

    def put(self, tracker: OrderTracker) -> None:
        """Follow a tracker. Call it again after each `OrderTracker.news`."""
        self.remove(tracker)
        self._by_name.setdefault(tracker.name, set()).add(tracker)
        self._run_ids[tracker] = tracker.run_ids
        for run_id in self._run_ids[tracker]:
            self._by_run.setdefault(run_id, set()).add(tracker)
        if tracker.is_waiting:
            self._waiting.add(tracker)

    def remove(self, tracker: OrderTracker) -> None:
        if tracker in self._run_ids:
            self._waiting.discard(tracker)
            _remove(self._by_name, tracker.name, tracker)
            for run_id in self._run_ids.pop(tracker):
                _remove(self._by_run, run_id, tracker)

    def take(self, state: ClusterState, members: dict[str, str]) -> set[OrderTracker]:
        """Return the trackers that the changes since the last call may concern."""
        if state is not self._state:
            self._watch(state)
        found = self._concerned(state) if self._run_ids else set()
        self._changed_runs.clear()
        self._changed_nodes.clear()
        self._changed_delegations.clear()
        for_runs = (state.definitions_digest, state.secrets.digest)
        if for_runs != self._for_runs:
            found.update(*self._by_run.values())
        for_all = (state.level, state.worker_policies.digest, members)
        if for_all != self._for_all:
            found.update(self._run_ids)
        self._for_runs = for_runs
        self._for_all = for_all
        return found

    def _watch(self, state: ClusterState) -> None:
        self._state = state
        self._for_all = ()
        state.open_runs.watch(self._changed_runs)
        state.lost.watch(self._changed_runs)
        state.nodes.watch(self._changed_nodes)
        state.workers.watch(self._changed_nodes)
        state.delegations.watch(self._changed_delegations)

    def _concerned(self, state: ClusterState) -> set[OrderTracker]:
        found = set(self._waiting)
        names = set(self._changed_nodes)
        names.update(key.rpartition("/")[2] for key in self._changed_delegations)
        for run_id in self._changed_runs:
            found.update(self._by_run.get(run_id, ()))
            run = state.open_runs.get(run_id)
            if run is not None and run.node is not None:
                names.add(run.node)
                names.update(_nodes_blocked_by(state, run))
        for name in names:
            found.update(self._by_name.get(name, ()))
        return found


def _remove(index: dict[str, set[OrderTracker]], key: str, tracker: OrderTracker) -> None:
    index[key].remove(tracker)
    if not index[key]:
        del index[key]


def _nodes_blocked_by(state: ClusterState, run: Run) -> Iterator[str]:
    """Yield the nodes with a run that may have to be withheld because of this one."""
    if run.state is not RunState.RUNNING:
        return
    if run.reconnected is not None:  # its locks and its turn may have been given to any run
        yield from state.nodes_with_unclaimed_runs()
    elif state.count_runs(run.job_id) > 1:
        for version in state.versions_in_use(run.job_id):  # each has its own concurrency scope
            job = state.job_version(run.job_id, version)
            if job is not None and job.spec.overlap != "allow":
                others = overlapping_with_node(state, job, run.id, run.target)
                yield from (it.node for it in others if it.node)


def _may_be_taken(state: ClusterState, run: Run) -> bool:
    """Check that a run need not be withheld: the worker cannot see the runs that block it."""
    if run.state is not RunState.PENDING:
        return True
    return not (running_beside(state, run) or state.lock_blocker(run.id, run.locks))


def _definitions(state: ClusterState, node: Node, runs: Iterable[Run]) -> list[Job]:
    found = filter(None, (_definition(state, node, run) for run in runs))
    by_version = {(job.id, job.version): job for job in found}
    return [by_version[it] for it in sorted(by_version)]


def _definition(state: ClusterState, node: Node, run: Run) -> Job | None:
    """Return the job version that the worker gets for a run. A started script can do without."""
    job = state.job_version(run.job_id, run.job_version)
    if run.is_assigned_to(node.name):
        return job
    if run.delegated_to and run.attempt == 1:
        # A stored run can have whichever version the worker named.
        if job is None or not job.spec.autonomous:
            return None
    elif job is None:
        job = state.jobs.get(run.job_id)
    # The run may have followed an edit since it was lost, or be that of a former node of this name.
    if job and may_run(job, node, state.secrets) and is_accepted(state, node.name, job):
        return job
    return None


def state_of(orders: Orders, before: ClusterState) -> ClusterState:
    """Build a worker's state from its orders. It takes over what was sent for `before`."""
    state = ClusterState(level=orders.level)
    state.cluster_id = orders.cluster_id
    state.nodes[orders.node.name] = orders.node
    needed = {run.job_id for run in (*orders.runs, *orders.lost)}
    for job_id in needed & before.versions.keys():
        state.versions[job_id] = before.versions[job_id]
    for job in orders.jobs:
        others = (each for each in state.versions.get(job.id, ()) if each.version != job.version)
        state.versions[job.id] = (*others, job)
    state.jobs = before.jobs
    state.delegations = before.delegations
    if orders.delegations is not None:
        _take_delegations(state, orders.delegations)
    delegated = state.delegations.of_node(orders.node.name)
    for job_id in state.jobs.keys() - delegated.keys():
        del state.jobs[job_id]
    for job_id, versions in state.versions.items():
        state.jobs.setdefault(job_id, versions[-1])
    for run in orders.runs:
        state.put_run(run)
    for run in orders.lost:
        state.lost[run.id] = run
    for secret in orders.secrets:
        state.secrets[secret.name] = secret
    return state


def _take_delegations(state: ClusterState, news: DelegationNews) -> None:
    if news.job_ids is not None:
        kept = set(news.job_ids)
        for ended in [it for it in state.delegations.values() if it.job_id not in kept]:
            del state.delegations[ended.key]
    for delegation in news.changed:
        state.delegations.put(delegation)
    for job in news.jobs:
        state.jobs[job.id] = job
