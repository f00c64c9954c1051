"""The `vault_*` and `secret_command` settings."""

import subprocess
import sys

import pytest

from croncord.errors import ConfigError, StoreError

ADDRESS = {"vault_address": "https://vault.example.com"}
VALID = ADDRESS | {"vault_token_file": "/not/written/yet"}


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"vault_ca": "/ca"}, "vault_ca is set, but vault_address is not"),
        (ADDRESS, "login method, but has none"),
        (ADDRESS | {"vault_role_id": "id"}, "but has vault_role_id"),
        (VALID | {"vault_role_id": "id"}, "has vault_token_file and vault_role_id"),
        (VALID | {"vault_kubernetes_role": "a"}, "has vault_token_file and vault_kubernetes_role"),
        (ADDRESS | {"vault_kubernetes_token_file": "/a"}, "but has vault_kubernetes_token_file"),
        (VALID | {"vault_auth_mount": "a"}, "does not log in"),
        (ADDRESS | {"vault_kubernetes_role": "a", "vault_auth_mount": "auth/a"}, "below auth/"),
        (ADDRESS | {"vault_kubernetes_role": "a", "vault_auth_mount": "a/../b"}, "below auth/"),
        (VALID | {"vault_address": "vault.example.com:8200"}, "must be an HTTPS URL"),
        (VALID | {"vault_address": "http://vault.example.com"}, "must be an HTTPS URL"),
        (VALID | {"vault_address": "https://a:b@vault.example.com"}, "credentials"),
        (VALID | {"vault_address": "https://vault.example.com:82000"}, "invalid port"),
        (VALID | {"vault_address": "https://vault.example.com/v1/"}, "/v1"),
        (VALID | {"vault_namespace": "a\nb"}, "control character"),
        ({"secret_command": ["/bin/cat"]}, "KEY=VALUE"),
        ({"secret_command": ["a:b=/bin/cat"]}, "not a valid name"),
        ({"secret_command": ["a=cat"]}, "not an absolute path"),
        ({"secret_command": ["a=/bin/cat", "a=/bin/echo"]}, "two programs"),
    ],
)
def test_invalid_settings_stop_the_start(configured, flags, message):
    with pytest.raises(ConfigError, match=message):
        configured(**flags)


def test_token_file_need_not_exist_at_the_start(configured):
    configured(**VALID)


@pytest.mark.parametrize(
    ("reference", "setting"), [("vault:a/b#c", "vault_address"), ("command:a:b", "secret_command")]
)
async def test_missing_setting_is_named(configured, reference, setting):
    with pytest.raises(StoreError, match=f"n1 has no {setting}"):
        await configured().read(reference)


@pytest.mark.heavy
def test_worker_without_vault_does_not_load_the_http_client():
    code = "import sys, croncord.daemon.worker; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "croncord.node.secret_stores.stores" in modules
    assert "aiohttp" not in modules
