import pytest
from replica_group import QUICK, Group
from wire_ends import SECRET, End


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
        founder = await made.start(name)
        # A new node waits two election timeouts in case it voted before its disk was wiped.
        founder._engine._engine.born_at -= 2 * QUICK.election_max_seconds
    yield made
    for name in list(made.replicas):
        await made.stop(name)
