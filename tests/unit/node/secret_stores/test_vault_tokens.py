"""Logins and tokens, with a real Vault."""

import asyncio
import base64
import json
import os
import time
from types import SimpleNamespace

import pytest
from aiohttp import web

from croncord.config import local_files
from croncord.errors import FieldError, Invalid
from croncord.node.secret_stores import vault_login
from tests.support.certificates import write_files
from tests.support.waiting import eventually
from tests.unit.node.secret_stores.conftest import DB, failure, pass_time

pytestmark = pytest.mark.heavy

FORBIDDEN = "vault:secret/data/hr/db#password"


@pytest.fixture
def new_tokens(vault):
    before = vault.accessors()
    return lambda: vault.accessors() - before


def revoke(vault, accessors):
    for accessor in accessors:
        vault.call("POST", "auth/token/revoke-accessor", {"accessor": accessor})


async def read_many(vault, reader):
    for number in range(30):
        vault.put(f"shop/{number}", key="value")
    paths = (f"vault:secret/data/shop/{number}#key" for number in range(30))
    assert await asyncio.gather(*map(reader.read, paths)) == ["value"] * 30


async def test_reads_share_one_login_also_after_its_token_is_revoked(configured, vault, new_tokens):
    reader = configured(**vault.approle("shared"))
    for _ in range(2):
        await read_many(vault, reader)
        assert len(new_tokens()) == 1
        revoke(vault, new_tokens())


async def test_burst_outlasts_the_uses_of_a_token(configured, vault, new_tokens):
    await read_many(vault, configured(**vault.approle("limited", token_num_uses=7)))
    await eventually(lambda: len(new_tokens()) == 1)


@pytest.mark.usefixtures("retries")
async def test_burst_outlasts_a_rate_limit(configured, vault):
    reader = configured(**vault.approle("throttled"))
    vault.call("POST", "kv1/a", {"key": "value"})
    for number in range(9):
        vault.call("POST", f"kv1/{number}", {"key": "value"})
    vault.call("POST", "sys/quotas/rate-limit/kv1", {"path": "kv1/", "rate": 5})
    try:
        reads = (reader.read(f"vault:kv1/{number}#key") for number in range(9))
        assert await asyncio.gather(*reads) == ["value"] * 9
    finally:
        vault.call("DELETE", "sys/quotas/rate-limit/kv1")


@pytest.mark.usefixtures("never_fresh")
async def test_forbidden_path_leaves_no_tokens_and_a_new_policy_applies(
    configured, vault, new_tokens
):
    reader = configured(**vault.approle("denied"))
    for _ in range(5):
        assert "policy of the node's Vault role" in await failure(reader, FORBIDDEN)
    await eventually(lambda: len(new_tokens()) == 1)
    vault.put("hr/db", password="allowed now")
    vault.call("PUT", "sys/policies/acl/hr", {"policy": 'path "secret/*" { policy = "read" }'})
    vault.call("POST", "auth/approle/role/denied", {"token_policies": ["hr"]})
    assert await reader.read(FORBIDDEN) == "allowed now"


@pytest.mark.usefixtures("never_fresh")
async def test_token_of_a_single_use_secret_id_survives_denials_and_restarts(configured, vault):
    settings = vault.approle("once", secret_id_num_uses=1, token_period="1h")
    for _ in range(6):
        reader = configured(**settings)
        await reader.start([])
        assert "denied access to secret/data/hr/db" in await failure(reader, FORBIDDEN)
        assert (await reader.read(DB), await reader.vault_fault()) == ("hunter2", "")
        await reader.stop()
    vault.new_role("once")
    assert await configured("n2", **settings).read(DB) == "hunter2", "the role is locked"


async def test_bad_secret_id_does_not_lock_the_role(configured, vault, tmp_path):
    good, file = vault.approle("lockout"), tmp_path / "secret-id"
    file.write_text("expired")
    for _ in range(6):
        reader = configured(**good | {"vault_secret_id_file": file})
        assert "rejected the AppRole login" in await reader.vault_fault()
        texts = await asyncio.gather(*(failure(reader, f"vault:kv1/{n}#a") for n in range(6)))
        assert all("when vault_secret_id_file changes" in text for text in texts)
        await reader.crash()
    assert await configured("n2", **good).read(DB) == "hunter2"
    assert await reader.vault_fault() != ""
    file.write_text(good["vault_secret_id_file"].read_text())
    assert (await reader.vault_fault(), await reader.read(DB)) == ("", "hunter2")


async def test_nodes_retry_together_after_vault_forgets_failures(configured, vault, monkeypatch):
    settings, now = vault.approle("late"), 1800 * (time.time() // 1800 + 1)
    monkeypatch.setattr(vault_login, "time", SimpleNamespace(time=lambda: now))
    settings["vault_secret_id_file"].write_text("not-registered-yet")
    first, second = configured("n1", **settings), configured("n2", **settings)
    text = await first.vault_fault()
    now += 600
    assert await second.vault_fault() == text
    vault.call(
        "POST", "auth/approle/role/late/custom-secret-id", {"secret_id": "not-registered-yet"}
    )
    now += 1199
    assert await first.vault_fault() == text
    now += 1
    assert (await first.vault_fault(), await second.vault_fault()) == ("", "")


async def test_health_check_logs_in_once(configured, vault, new_tokens):
    reader = configured(**vault.approle("checked"))
    assert await reader.vault_fault() == ""
    revoke(vault, new_tokens())
    assert (await reader.vault_fault(), new_tokens()) == ("", set())


async def test_health_check_names_the_cause(configured, vault, new_tokens, tmp_path):
    file = tmp_path / "token"
    reader = configured(vault_address=vault.url, vault_token_file=file)
    assert "vault_token_file" in await reader.vault_fault()
    file.write_text(vault.new_token())
    assert await reader.vault_fault() == ""
    with vault.sealed():
        assert await reader.vault_fault() == "Vault is sealed"
    revoke(vault, new_tokens())
    assert "has expired or was revoked" in await reader.vault_fault()
    assert "use_auto_auth_token" in await configured(vault_address=vault.url).vault_fault()
    await reader.crash()


async def test_token_without_the_default_policy_is_no_fault(configured, vault, tmp_path):
    (tmp_path / "token").write_text(vault.new_token(no_default_policy=True))
    reader = configured(vault_address=vault.url, vault_token_file=tmp_path / "token")
    assert (await reader.vault_fault(), await reader.read(DB)) == ("", "hunter2")


async def test_stored_token_is_private_and_stays_with_its_server(
    configured, vault, new_tokens, tmp_path
):
    settings = vault.approle("moved")
    await configured(**settings).read(DB)
    assert (tmp_path / "n1/vault.json").stat().st_mode & 0o777 == 0o600
    await configured(**settings | {"vault_address": vault.url + "/"}).read(DB)
    assert len(new_tokens()) == 1
    other = vault.url.replace("127.0.0.1", "localhost")
    await configured(**settings | {"vault_address": other}).read(DB)
    assert len(new_tokens()) == 2


async def test_token_of_an_earlier_role_is_revoked(configured, vault, new_tokens):
    await configured(**vault.approle("before")).read(DB)
    reader = configured(**vault.approle("after"))
    await reader.start([])
    await eventually(lambda: not new_tokens())


async def test_damaged_state_is_reported_and_replaced(configured, vault, tmp_path, caplog):
    reader = configured(**vault.approle("damaged"))
    (tmp_path / "n1/vault.json").write_bytes(b"\xff{")
    assert await reader.read(DB) == "hunter2"
    assert "it is damaged" in caplog.text


async def test_approle_at_another_mount(configured, vault, tmp_path):
    role, file = "auth/team/ci/role/a", tmp_path / "secret-id"
    vault.call("POST", "sys/auth/team/ci", {"type": "approle"})
    vault.call("POST", role, {"token_policies": ["jobs"], "role_id": "the-role"})
    file.write_text(vault.call("POST", f"{role}/secret-id", {})["data"]["secret_id"])
    settings = {
        "vault_address": vault.url,
        "vault_role_id": "the-role",
        "vault_secret_id_file": file,
    }
    assert "vault_auth_mount" in await failure(configured(**settings, vault_auth_mount="no"), DB)
    assert await configured(**settings, vault_auth_mount="team/ci/").read(DB) == "hunter2"


async def test_unreadable_sink_needs_a_shared_group(configured, vault, monkeypatch):
    def deny(path):
        raise Invalid([FieldError(str(path), "cannot be read: Permission denied")])

    monkeypatch.setattr(local_files, "read_text", deny)
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    reader = configured(vault_address=vault.url, vault_token_file=vault.token_file)
    assert "Add the daemon's user to the file's group" in await failure(reader, DB)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["approle", "file"])
async def test_periodic_token_is_renewed_while_idle(
    configured, vault, new_tokens, tmp_path, method
):
    if method == "approle":
        settings = vault.approle("periodic", secret_id_num_uses=1, token_period="6s")
    else:
        (tmp_path / "token").write_text(vault.new_token("6s", period="6s"))
        settings = {"vault_address": vault.url, "vault_token_file": tmp_path / "token"}
    reader = configured(**settings)
    assert await reader.vault_fault() == ""
    (accessor,) = new_tokens()

    async def has_outlived_two_periods():
        await pass_time(0.2)
        found = vault.call("POST", "auth/token/lookup-accessor", {"accessor": accessor})["data"]
        return found.get("last_renewal_time", 0) > found["creation_time"] + 12

    await eventually(has_outlived_two_periods)
    assert await reader.read(DB) == "hunter2"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["service", "batch"])
async def test_token_is_replaced_after_its_maximum_ttl(configured, vault, kind):
    reader = configured(**vault.approle(kind, token_type=kind, token_ttl=2, token_max_ttl=3))
    for _ in range(70):
        assert await reader.read(DB) == "hunter2"
        await pass_time(0.1)


def service_account_token(number):
    """Vault checks the signature only if it has the cluster's keys."""
    account = {"namespace": "cron", "serviceaccount": {"name": "croncord", "uid": "uid-1"}}
    claims = {"aud": ["vault"], "jti": str(number), "kubernetes.io": account}
    claims |= {"sub": "system:serviceaccount:cron:croncord", "exp": int(time.time()) + 3600}
    claims["iat"] = claims["nbf"] = 1  # Vault keeps the real time if the clock is shifted
    parts = json.dumps({"alg": "RS256"}), json.dumps(claims), "signature"
    return ".".join(base64.urlsafe_b64encode(it.encode()).decode().rstrip("=") for it in parts)


async def test_kubernetes_login_with_a_rotating_token(
    configured, vault, new_tokens, aiohttp_raw_server, tmp_path
):
    async def review(request):
        assert request.path == "/apis/authentication.k8s.io/v1/tokenreviews"
        reviewed.append((await request.json())["spec"]["token"])
        user = {"username": "system:serviceaccount:cron:croncord", "uid": "uid-1"}
        status = {"authenticated": reviewed[-1] == valid, "user": user, "audiences": ["vault"]}
        return web.json_response({"status": status})

    def project(number):
        """Replace the file as the kubelet does."""
        (tmp_path / f"{number}.jwt").write_text(service_account_token(number))
        (tmp_path / "next").symlink_to(f"{number}.jwt")
        return (tmp_path / "next").replace(tmp_path / "token").read_text()

    reviewed, server = [], await aiohttp_raw_server(review)
    vault.call("POST", "sys/auth/kubernetes", {"type": "kubernetes"})
    config = {"kubernetes_host": str(server.make_url("")), "disable_local_ca_jwt": True}
    config["kubernetes_ca_cert"] = write_files(
        tmp_path / "tls", hosts=("127.0.0.1",)
    ).ca.read_text()
    vault.call("POST", "auth/kubernetes/config", config)
    role = {"bound_service_account_names": "croncord", "bound_service_account_namespaces": "cron"}
    role |= {"audience": "vault", "token_policies": "jobs"}
    vault.call("POST", "auth/kubernetes/role/cron", role)
    reader = configured(
        vault_address=vault.url,
        vault_kubernetes_role="cron",
        vault_kubernetes_token_file=tmp_path / "token",
    )
    first = valid = project(1)
    assert await reader.read(DB) == "hunter2"
    revoke(vault, new_tokens())
    valid = "another"
    text = await failure(reader, DB)
    assert "rejected the Kubernetes login" in text
    assert first not in text
    assert "rejected the Kubernetes login" in await reader.vault_fault()
    valid = project(2)
    assert await reader.read(DB) == "hunter2"
    assert (reviewed[0], reviewed[-1]) == (first, valid)
    await reader.stop()
    assert not new_tokens()
