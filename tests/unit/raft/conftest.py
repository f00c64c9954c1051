import pytest
from replica_group import Group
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
        await made.start(name)
    yield made
    for name in list(made.replicas):
        await made.stop(name)
