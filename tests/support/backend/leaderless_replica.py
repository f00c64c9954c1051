"""A replica whose leader can be taken away."""

from croncord.errors import NoLeader
from tests.support.backend.solo_replica import SoloReplica

NO_LEADER, STALE, BROKEN = "no leader", "stale", "broken"


class Cut(SoloReplica):
    """Votes for all nodes that the cluster knows. All is well until `state_of_things` says otherwise."""

    state_of_things = ""

    def status(self):
        status = super().status()
        changed = {"members": tuple(self.state.nodes) or status.members}
        if self.state_of_things in {NO_LEADER, STALE}:
            changed |= {"contact_age_seconds": 73.0}
        if self.state_of_things == NO_LEADER:
            changed |= {"leader": None, "has_quorum": False}
        fields = {name: getattr(status, name) for name in status.__struct_fields__}
        return type(status)(**fields | changed)

    async def propose(self, command, **options):
        self._fail()
        return await super().propose(command, **options)

    async def barrier(self, **options):
        self._fail()
        return await super().barrier(**options)

    def _fail(self):
        if self.state_of_things == NO_LEADER:
            raise NoLeader("no majority of the nodes can be reached")
        if self.state_of_things == BROKEN:
            raise RuntimeError("what nobody expected")
