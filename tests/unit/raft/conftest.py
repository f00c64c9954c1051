import pytest

from tests.support.raft_endpoints import SECRET, End
from tests.support.waiting import eventually
from tests.unit.raft.replica_group import Group, in_engine


@pytest.fixture
def ends():
    made = []

    def make(name, secret=SECRET, tls=None, **options):
        made.append(End(name, secret, tls, **options))
        return made[-1]

    yield make
    for end in made:
        end.transport.destroy()


@pytest.fixture
async def group(tmp_path):
    made = Group(tmp_path)
    for name in list(made.addresses):
        await made.start(name)
    # The first election would otherwise wait for two election timeouts.
    engines = [replica._engine._engine for replica in made.replicas.values()]
    await eventually(lambda: all(engine.is_founded() for engine in engines))
    await in_engine(made.replicas["ada"], lambda engine: setattr(engine, "election_deadline", 0.0))
    yield made
    for name in list(made.replicas):
        await made.stop(name)
