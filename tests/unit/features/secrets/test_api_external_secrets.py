"""Setting and listing external secrets."""

import pytest

from croncord.domain.auth.secret_reference import parse_reference
from tests.support.backend.workers import join

PATH = "/api/v1/secrets/TOKEN"
REFERENCE = "vault:secret/data/shop/db#password"


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        (REFERENCE, ("secret/data/shop/db", "password")),
        ("vault:kv/my shop/größe#tls.key", ("kv/my shop/größe", "tls.key")),
        ("command:aws:arn:aws:secret:a-b#c", ("aws", "arn:aws:secret:a-b#c")),
        ("command:op:op://shop/db/password?a=b", ("op", "op://shop/db/password?a=b")),
    ],
)
def test_valid_reference_is_split(text, parts):
    assert parse_reference(text) == parts


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("", "vault:PATH#KEY"),
        ("hunter2", "vault:PATH#KEY"),
        ("hunter2:a#b", "vault:PATH#KEY"),
        ("https://vault.example.com/ui/hunter2", "vault_address"),
        ("vault:https://vault.example.com/v1/hunter2#a", "vault_address"),
        ("vault://hunter2#a", "vault_address"),
        ("vault:hunter2", "the key to read"),
        ("vault:#hunter2", "needs a path"),
        ("vault:/hunter2#a", "leading"),
        ("vault:v1/hunter2#a", "leading"),
        ("vault:a/../hunter2#a", "`..`"),
        ("vault:a//hunter2#a", "`//`"),
        ("vault:a/%2e%2e/hunter2#a", "escapes"),
        ("vault:hunter2?version=1#a", "query string"),
        ("vault:hunter2#a?version=1", "query string"),
        ("vault: hunter2#a", "spaces"),
        ("vault:hunter2#a ", "space"),
        ("vault:hunter2#a\n", "control"),
        ("vault:hunter2\u202e#a", "invisible"),
        ("vault:auth/token/lookup-self#id", "secrets engine"),
        ("vault:a#" + "hunter2" * 200, "1024"),
        ("command:hunter2", "needs an argument"),
        ("command:/bin/echo:hunter2", "secret_command"),
        ("command:pass show hunter2", "secret_command"),
        ("command:pass:--hunter2", "option"),
        ("command:pass: -hunter2", "space"),
        ("command:pass:../hunter2", "`..`"),
    ],
)
def test_invalid_reference_is_explained_but_not_quoted(text, advice):
    with pytest.raises(ValueError, match=advice) as caught:
        parse_reference(text)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "body",
    [{"from": "hunter2"}, {"from": ""}, {"from": 1}, {"from": REFERENCE, "value": "hunter2"}],
)
async def test_invalid_source_is_rejected(api, body):
    status, problem = await api.problem("PUT", PATH, json=body)
    assert (status, [it["field"] for it in problem["errors"]]) == (422, ["from"])
    assert "hunter2" not in str(problem)


async def test_switching_the_source_keeps_only_the_tags(api):
    secrets = api.backend.replica.state.secrets
    await api.ask("PUT", PATH, json={"value": "hunter2", "tags": ["a"]})
    view = await (await api.ask("PUT", PATH, json={"from": REFERENCE})).json()
    assert (view["source"], view["from"], view["tags"]) == ("vault", REFERENCE, ["a"])
    assert (secrets["TOKEN"].sealed, secrets["TOKEN"].key_id) == (b"", "")
    view = await (await api.ask("PUT", PATH, json={"value": "hunter2"})).json()
    assert not {"source", "from", "warning"} & set(view)
    assert (secrets["TOKEN"].reference, view["tags"]) == ("", ["a"])


async def test_only_admins_see_the_reference(api):
    await api.ask("PUT", PATH, json={"from": REFERENCE})
    (listed,) = (await api.get("/api/v1/secrets", role="operator"))["items"]
    assert listed["source"] == "vault"
    assert "shop" not in str(listed)
    assert f"for all jobs, from {REFERENCE}" in str(await api.get("/api/v1/audit"))
    assert "shop" not in await (await api.ask("GET", "/api/v1/audit", role="operator")).text()


async def test_reseal_ignores_external_secrets(api):
    await api.ask("PUT", PATH, json={"from": REFERENCE})
    report = await (await api.ask("POST", "/api/v1/secrets:reseal", json={})).json()
    assert (report["resealed"], report["current"], report["unreadable"]) == (0, 0, [])


def test_cli_warns_if_no_node_has_the_store(croncord):
    status, _, err = croncord("secret", "set", "TOKEN", "--from", REFERENCE)
    assert (status, "has the setting vault_address" in err) == (0, True)
    assert "no (no node that runs jobs" in croncord("secret", "list")[1]
    assert croncord("secret", "check", "TOKEN")[0] == 1


async def test_report_of_a_worker_advises_a_change_in_the_store(api):
    backend = api.backend
    await join(backend, "w1")
    await api.ask("PUT", PATH, json={"value": "hunter2"})
    await backend.job(secrets=["TOKEN"])
    await backend.launch((await backend.run()).id, node="w1")
    await api.ask("PUT", PATH, json={"from": REFERENCE})
    revoke, change = (await api.get("/api/v1/nodes/w1/secrets"))["next_steps"]
    assert "credentials for Vault" in revoke
    assert "in their store" in change
