"""The settings and credentials of sources. Nothing is fetched."""

import pytest

from croncord.errors import Invalid, VersionChanged
from croncord.features.secrets.key_rotation import reseal
from croncord.features.sources.credentials import stored_remote
from croncord.features.sources.git import GitError
from croncord.node.vault import SecretVault
from croncord.state.sources.commands import PutSource
from croncord.state.sources.table import SOURCES
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN
from tests.support.state.snapshots import snapshot_of

URL = "https://127.0.0.1:1/shop.git"
PASSWORD = "token-81f3a"


@pytest.fixture
async def shop(backend):
    source = GitSource(backend)
    await source.set(repository=URL, password=PASSWORD)
    return source


def stored(backend):
    return SOURCES.of(backend.replica.state)["shop"]


async def test_credential_is_encrypted_and_kept(backend, shop):
    shown = await shop.set(repository=URL.replace("shop", "moved"), branch="next")
    assert shown.credential == "password"
    assert stored_remote(backend.services.vault, stored(backend)).password == PASSWORD
    assert PASSWORD not in repr((shown, stored(backend), snapshot_of(backend.replica.state)))


@pytest.mark.parametrize("url", ["https://localhost:1/shop.git", "https://127.0.0.1:2/shop.git"])
async def test_credential_is_not_kept_for_another_server(shop, url):
    with pytest.raises(Invalid, match="another server"):
        await shop.set(repository=url)
    assert (await shop.set(repository=url, remove_credential=True)).credential == ""


async def test_concurrent_update_does_not_get_the_credential_of_another_server(backend, shop):
    spec = stored(backend).spec
    await shop.set(repository="https://localhost:1/shop.git", password="another")
    with pytest.raises(VersionChanged):
        await backend.services.state_client.propose(
            lambda at: PutSource(at=at, name="shop", new_id="1", spec=spec, keep_credential_of=URL)
        )


@pytest.mark.usefixtures("shop")
async def test_rotation_re_encrypts_the_credential(backend):
    with pytest.raises(GitError, match="cluster secret has changed"):
        stored_remote(SecretVault(b"new"), stored(backend))
    await reseal(
        backend.services.state_client, SecretVault(b"new", accepted=[b"the cluster secret"]), ADMIN
    )
    assert stored_remote(SecretVault(b"new"), stored(backend)).password == PASSWORD


async def test_invalid_name_is_rejected(backend):
    with pytest.raises(Invalid, match="name: must have"):
        await GitSource(backend, "-shop").set()
