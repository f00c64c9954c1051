"""User names and hints for hosted git services. No test opens a connection."""

import base64
from contextlib import ExitStack
from pathlib import Path

import pytest

from croncord.errors import Invalid
from croncord.features.sources.git_errors import explain
from croncord.features.sources.git_remote import Remote, checked_remote, parse_repository
from croncord.features.sources.git_transport import GitTransport
from tests.support.servers.git_servers import new_key

AZURE_SSH = "git@ssh.dev.azure.com:v3/acme/shop/ops"
AZURE_REJECTION = "remote: Public key authentication failed.\nfatal: Could not read from remote"
SSH_REJECTION = "git@host: Permission denied (publickey)."
HTTPS_REJECTION = "fatal: Authentication failed for 'https://host/ops'"


@pytest.mark.parametrize(
    ("host", "token", "user"),
    [
        ("git.example.com", "ATATT-token", "x-access-token"),
        ("notbitbucket.org", "token", "x-access-token"),
        ("Bitbucket.org", "ATCTT-token", "x-token-auth"),
        ("bitbucket.org", "ATATT-token", "x-bitbucket-api-token-auth"),
        ("ada@bitbucket.org", "ATATT-token", "ada"),
    ],
)
def test_user_name_suits_the_host_and_the_token(host, token, user):
    remote = Remote(repository=f"https://{host}/acme/ops.git", branch="main", password=token)
    with ExitStack() as cleanup:
        settings = Path(
            GitTransport(remote, cleanup).environment()["GIT_CONFIG_GLOBAL"]
        ).read_bytes()
    assert b"Basic " + base64.b64encode(f"{user}:{token}".encode()) in settings


@pytest.mark.parametrize(
    ("url", "output", "advice"),
    [
        (AZURE_SSH, AZURE_REJECTION, "only RSA keys"),
        ("acme@vs-ssh.visualstudio.com:v3/acme/shop/ops", SSH_REJECTION, "only RSA keys"),
        ("ssh://devops.example.com/acme/_git/ops", AZURE_REJECTION, "only RSA keys"),
        ("git@bitbucket.org:acme/ops.git", SSH_REJECTION, "as a deploy key"),
        ("git@git.example.com:ops", "Authentication failed.", "as a deploy key"),
        ("https://acme@dev.azure.com/acme/shop/_git/ops", HTTPS_REJECTION, "Code (Read)"),
        ("https://ada@bitbucket.org/acme/ops.git", HTTPS_REJECTION, "remove the user name"),
        ("https://git.example.com/ops.git", HTTPS_REJECTION, "https://USER@HOST/PATH"),
    ],
)
def test_hint_for_a_rejected_credential_suits_the_scheme_and_the_host(url, output, advice):
    address = parse_repository(url)
    error = explain(output, address, None, "branch main")
    assert advice in error.hint
    assert ("--password-file" in error.hint) == (address.scheme == "https")
    assert ("rejected the SSH key" in error.message) == (address.scheme == "ssh")


@pytest.mark.heavy
def test_new_key_for_azure_devops_is_rsa(tmp_path):
    known_hosts = "host " + new_key(tmp_path / "key", "-a", "1", passphrase="secret words")
    fields = {
        "branch": "main",
        "ssh_key": (tmp_path / "key").read_text(),
        "known_hosts": known_hosts,
    }
    for url, key_type in ((AZURE_SSH, "rsa"), ("git@git.example.com:ops", "ed25519")):
        with pytest.raises(Invalid) as raised:
            checked_remote(Remote(repository=url, **fields))
        assert f"ssh-keygen -t {key_type} " in raised.value.hint
