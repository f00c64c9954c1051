"""Dynamic credentials, with a real Vault and a real PostgreSQL."""

import asyncio
import signal

import pytest

from croncord.errors import StoreError
from croncord.node.secret_stores import vault_client, vault_state
from croncord.protocol.ports import LogKey
from tests.support.servers.postgres_server import PostgresServer
from tests.support.waiting import eventually
from tests.unit.node.secret_stores.conftest import DB, failure, pass_time

pytestmark = pytest.mark.heavy

A, B = LogKey("a", 1), LogKey("b", 1)
RO = "vault:database/creds/ro"


@pytest.fixture(scope="module")
def server(vault):
    with PostgresServer(vault) as running:
        running.new_role("ro")
        yield running


@pytest.fixture
async def database(server, vault):
    yield server
    vault.call("POST", "sys/leases/revoke-prefix/database/creds", {"sync": True})


@pytest.fixture
def node(configured, vault, request):
    return lambda **options: configured(**vault.approle(request.node.originalname, **options))


async def credentials(reader, attempt, path=RO):
    keys = ("username", "password")
    return await asyncio.gather(*(reader.read(f"{path}#{key}", attempt) for key in keys))


@pytest.mark.full
@pytest.mark.parametrize("uses", [0, 3])
async def test_each_attempt_has_its_own_lease_until_it_ends(node, vault, database, uses):
    before, reader = vault.accessors(), node(token_num_uses=uses)
    attempts = [LogKey("run", number) for number in range(5)]
    found = await asyncio.gather(*(credentials(reader, it) for it in attempts))
    assert database.users() == {user for user, _ in found}
    assert len(database.users()) == 5
    assert [reader.release(it) for it in attempts[1:]] == [""] * 4
    await eventually(lambda: database.users() == {found[0][0]})
    assert database.can_log_in(*found[0])
    reader.release(attempts[0])
    await eventually(lambda: not database.users() and len(vault.accessors() - before) <= 1)


@pytest.mark.usefixtures("never_fresh")
async def test_replaced_token_lasts_as_long_as_its_lease(node, vault, database):
    before, reader = vault.accessors(), node()
    first = await credentials(reader, A)
    await credentials(reader, B)
    reader.release(B)
    await eventually(lambda: len(database.users()) == 1)
    assert database.can_log_in(*first)
    assert len(vault.accessors() - before) == 2
    reader.release(A)
    await eventually(lambda: len(vault.accessors() - before) == 1)


async def test_refused_credentials_are_revoked(node, database):
    reader = node()
    assert "has no key Password" in await failure(reader, f"{RO}#Password", A)
    reader.release(A)
    await eventually(lambda: not database.users())


@pytest.mark.parametrize("uses", [0, 3])
async def test_check_renews_and_revokes_its_lease_before_it_returns(node, database, uses):
    reader = node(token_num_uses=uses)
    await asyncio.gather(*(reader.check(f"{RO}#password") for _ in range(4)))
    assert not database.users()


async def test_response_after_the_timeout_is_revoked(configured, vault, database, monkeypatch):
    reader = configured(vault_address=vault.url, vault_token_file=vault.token_file)
    await reader.check(f"{RO}#password")
    monkeypatch.setattr(reader._vault, "_seconds", 0.05)
    vault.process.send_signal(signal.SIGSTOP)
    try:
        assert "did not respond" in await failure(reader, f"{RO}#password", A)
        reader.release(A)
    finally:
        vault.process.send_signal(signal.SIGCONT)
    await reader.stop()
    assert not database.users()


@pytest.mark.parametrize("how", ["stop", "crash"])
async def test_restart_keeps_only_the_leases_of_adopted_attempts(
    configured, vault, database, tmp_path, how
):
    settings = vault.approle("restarts")
    reader = configured(**settings)
    kept, _ = await credentials(reader, A), await credentials(reader, B)
    await getattr(reader, how)()
    assert len(database.users()) == 2
    assert kept[1] not in (tmp_path / "n1/vault.json").read_text()
    reader = configured(**settings)
    await reader.start([A])
    await eventually(lambda: database.users() == {kept[0]})
    assert reader.release(A) == ""
    await reader.stop()
    assert not database.users()


async def test_revocation_waits_for_vault_also_across_a_restart(
    configured, vault, database, monkeypatch
):
    monkeypatch.setattr(vault_client, "FINISH_SECONDS", 0.0)
    settings = vault.approle("outage")
    reader = configured(**settings)
    await credentials(reader, A)
    with vault.sealed():
        reader.release(A)
        await reader.stop()
        reader = configured(**settings)
        await reader.start([])
        assert "Vault is sealed" in await eventually(reader.lease_fault)
    await eventually(lambda: not database.users())
    await eventually(lambda: _is_empty(reader.lease_fault))


async def test_policy_that_forbids_revoking_is_reported(node, database, caplog):
    reader = node(token_policies=["jobs"])
    await credentials(reader, A)
    reader.release(A)
    assert "denied access to sys/leases/revoke" in await eventually(reader.lease_fault)
    assert "attempt 1 of run a: cannot revoke the lease of database/creds/ro" in caplog.text
    assert await reader.vault_fault() == ""
    with pytest.raises(StoreError, match="can be read, but cannot revoke"):
        await reader.check(f"{RO}#password")


async def test_policy_that_forbids_renewing_fails_the_check(node, database):
    with pytest.raises(StoreError, match="denied access to sys/leases/renew"):
        await node(token_no_default_policy=True).check(f"{RO}#password")
    assert not database.users()


async def test_lease_that_cannot_be_recorded_is_refused(node, database, monkeypatch):
    def full(*_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(vault_state, "write_private", full)
    reader = node()
    assert await reader.read(DB) == "hunter2"
    assert "cannot record" in await failure(reader, f"{RO}#password", A)
    reader.release(A)
    await eventually(lambda: not database.users())


async def test_tokens_whose_uses_would_end_the_lease_are_refused(
    node, configured, vault, database, tmp_path
):
    assert "token_num_uses" in await failure(node(token_num_uses=1), f"{RO}#password")
    (tmp_path / "token").write_text(vault.new_token(num_uses=9))
    reader = configured("n2", vault_address=vault.url, vault_token_file=tmp_path / "token")
    assert "has a use limit" in await failure(reader, f"{RO}#password", A)
    reader.release(A)
    await eventually(lambda: not database.users())


async def test_static_role_with_a_short_user_name(node, vault, database):
    database.execute("CREATE ROLE app LOGIN")
    role = {"db_name": "shop", "username": "app", "rotation_period": "24h"}
    vault.call("POST", "database/static-roles/app", role)
    user, password = await credentials(node(), A, "vault:database/static-creds/app")
    assert user == "app"
    assert database.can_log_in(user, password)


@pytest.mark.parametrize("use", ["proxy", "sink"])
async def test_vault_agent(configured, vault, database, use):
    with vault.agent(use) as (url, sink):
        by_sink = {"vault_address": vault.url, "vault_token_file": sink}
        reader = configured(**(by_sink if use == "sink" else {"vault_address": url}))
        await eventually(lambda: _is_empty(reader.vault_fault))
        assert await reader.read(DB) == "hunter2"
        first, second = await credentials(reader, A), await credentials(reader, B)
        assert first != second
        reader.release(A)
        await reader.stop()
        assert database.users() == {second[0]}
        assert await reader.lease_fault() == ""


async def _is_empty(fault):
    return await fault() == ""


@pytest.mark.slow
@pytest.mark.parametrize("uses", [0, 3])
async def test_run_outlasts_the_ttls_of_lease_and_token(node, database, uses):
    reader = node(token_ttl=6, token_num_uses=uses)
    found = await credentials(reader, A, database.new_role("short", default_ttl=6))
    for _ in range(14):
        assert await reader.read(DB) == "hunter2"
        await pass_time(1)
    assert database.can_log_in(*found)
    assert (reader.release(A), await reader.lease_fault()) == ("", "")


@pytest.mark.slow
async def test_lease_gets_the_whole_maximum_ttl_of_a_token(node, database):
    reader = node(token_ttl=6, token_max_ttl=14)
    await reader.read(DB)
    await pass_time(8)
    found = await credentials(reader, A)
    await pass_time(8)
    assert database.can_log_in(*found)


@pytest.mark.slow
async def test_lease_outlasts_a_change_of_the_token_file(configured, vault, database, tmp_path):
    file = tmp_path / "token"
    file.write_text(vault.new_token("6s"))
    reader = configured(vault_address=vault.url, vault_token_file=file)
    found = await credentials(reader, A)
    file.write_text(vault.new_token())
    await reader.read(DB)
    await pass_time(9)
    assert database.can_log_in(*found)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("login", "role", "cause"),
    [
        ({}, {"default_ttl": 4, "max_ttl": 5}, "it reached its maximum TTL"),
        ({"token_ttl": 4, "token_max_ttl": 5}, {}, "the node's token reached its maximum TTL"),
        (
            {"token_no_default_policy": True},
            {"default_ttl": 4},
            "denied access to sys/leases/renew",
        ),
        ({"token_type": "batch", "token_ttl": 4}, {}, "because"),
    ],
    ids=["lease", "token", "policy", "batch"],
)
async def test_early_end_is_reported(configured, vault, database, request, login, role, cause):
    name = request.node.callspec.id
    reader = configured(**vault.approle(f"early-{name}", **login))
    await credentials(reader, A, database.new_role(name, **role))

    async def is_reported():
        return "ended early" in await reader.lease_fault()

    await eventually(is_reported)
    assert cause in reader.release(A)
    await eventually(lambda: not database.users())


@pytest.mark.slow
async def test_revocation_by_an_operator_is_reported(node, vault, database):
    reader = node()
    await credentials(reader, A, database.new_role("revoked", default_ttl=8))
    vault.call("POST", "sys/leases/revoke-prefix/database/creds", {"sync": True})
    await eventually(reader.lease_fault)
    assert "was revoked" in reader.release(A)
