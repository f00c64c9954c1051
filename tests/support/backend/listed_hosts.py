"""Any number of hosts whose entries are in memory, and change at once in any second."""

from collections import defaultdict

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobSpec
from croncord.features.discovery.hosts import Hosts, NoReply
from croncord.features.discovery.messages import Draft, Entry, Inventory, Result
from croncord.features.discovery.ownership import adoptions_by_node
from croncord.features.discovery.tasks import NodeHandover
from croncord.state.adoptions.table import ADOPTIONS
from tests.support.backend.autonomous_node import confirm_delegations


class ListedHosts:
    """Replaces the requests that the backend sends to hosts."""

    def __init__(self, backend):
        self.backend = backend
        self.entries = defaultdict(dict)
        """By node and ID."""
        self.replies = {}
        """By node: a `NoReply`, or the other fields of its `Inventory`."""
        self.results = {}
        """By command: the result of each order, instead of success."""
        self.warnings = {}
        """By command."""
        self.differences = {}
        """By command."""
        self.environment = {}
        """That of all crontabs. It changes the version of each entry, but not its ID."""
        self.scans = 0
        hosts = backend.services.get(Hosts)
        hosts.scan, hosts.move = self._scan, self._move

    def add(self, node, command, **fields):
        """Add or restore an entry, and return its ID in the API."""
        digest = digest_of(command)
        defaults = {"file": "/etc/cron.d/app", "user": "root", "schedule": "17 3 * * *"}
        self.entries[node][digest] = Entry(
            id=digest,
            kind="crontab",
            line=len(self.entries[node]) + 1,
            timezone="UTC",
            command=command,
            is_active=True,
            place="/etc/cron.d/app",
            line_digest=digest,
            command_digest=digest,
            **defaults | fields,
        )
        return f"{node}:{digest}"

    async def _scan(self, nodes, scan):
        self.scans += len(nodes)
        return {node.name: self._reply(node, scan) for node in nodes}

    def _reply(self, node, scan):
        reply = self.replies.get(node.name, {}) if node.up else NoReply("down", "the node is down")
        if isinstance(reply, NoReply):
            return reply
        entries = tuple(self.entries[node.name].values())
        wanted = (it for it in entries if scan.drafts == "all" or it.id in scan.drafts)
        return Inventory(entries=entries, drafts=tuple(map(self._draft, wanted)), **reply)

    def _draft(self, entry):
        spec = JobSpec(name=entry.command.split()[0], script="true\n", schedule=entry.schedule)
        return Draft(
            id=entry.id,
            spec=spec,
            fingerprint=digest_of(f"{entry.id} {self.environment}"),
            warnings=self.warnings.get(entry.command, ()),
            differences=self.differences.get(entry.command, ()),
        )

    async def _move(self, node, orders):
        return [self._carry_out(self.entries[node], order) for order in orders]

    def _carry_out(self, entries, order):
        entry = entries[order.entry.id]
        if entry.command in self.results:
            return self.results[entry.command]
        if order.action == "prepare_release":
            return Result(outcome="ready")
        marker = None if order.action == "release" else order.job_id
        entries[entry.id] = replace(entry, marker=marker, is_active=marker is None)
        return Result(outcome="done", at=self.backend.clock.now())


async def finish_moves(backend):
    """Do what the members' loops have to do now, including the check for conflicts."""
    state = backend.replica.state
    for node, adoptions in adoptions_by_node(state).items():
        handover, keys = NodeHandover(backend.services, node), [it.key for it in adoptions]
        while handover.is_due([ADOPTIONS.of(state)[key] for key in keys]):
            await confirm_delegations(backend, node)
            await handover.step(keys)


def sample_hosts(backend):
    """Give n1 and n2 entries in most states, and make n3 unreachable."""
    hosts = ListedHosts(backend)
    for node in ("n1", "n2"):
        hosts.add(node, "rotate --keep 7 /var/log/shop/*.log")
    hosts.add("n1", "vacuum " + "--table orders_archive " * 12, schedule="*/5 * * * *")
    hosts.add("n1", "mirror", obstacle="anacron runs it at no fixed time")
    hosts.add("n1", "e2scrub", package="e2fsprogs")
    hosts.add("n2", "export")
    hosts.warnings["export"] = ("Puppet manages this file, and may restore the entry",)
    hosts.results["export"] = Result(outcome="refused", reason="the disk is full")
    hosts.replies["n3"] = NoReply("unreachable", "the host did not finish within 10 s")
    return hosts
