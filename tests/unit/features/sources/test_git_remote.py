"""Validation of repository URLs, branches, paths and credentials."""

import pytest

from croncord.errors import Invalid
from croncord.features.sources.git_remote import (
    Address,
    Remote,
    checked_commit,
    checked_remote,
    parse_repository,
)
from tests.support.servers.git_servers import new_key

SSH = {"repository": "git@host:shop", "known_hosts": "host ssh-ed25519 AAAAC3"}
INVALID = {
    "repository": (
        *("", "-oOption=x:y", "ssh://-oOption/x", "git@host:-x", "-x@host:y", "ext::true"),
        *("http://host/x", "git://host/x", "/srv/x", "file://host/x", "file:///x\n"),
        *("https://host:0/x", "https://host:99999/x", "https://host/x?token=hunter2"),
        *("https://a:hunter2@host/x", "https://a:hunter2/x@host/x", "a:hunter2@host:x"),
        *("https://a%3Ahunter2@host/x", "https://:hunter2@host/x", "ssh://a%20b@host/x"),
    ),
    "branch": ("", "--all", "a:b", "a*", "a..b", "a b", "a\n", "HEAD", "a.lock"),
    "path": ("../x", "a/../..", "--all", "a\0"),
    "password": ("\r\n", "ada\nhunter2"),
    "ssh_key": ("hunter2",),
}


def refusal(**fields):
    with pytest.raises(Invalid) as raised:
        checked_remote(Remote(**{"repository": "https://host/x", "branch": "main"} | fields))
    return f"{raised.value.message} {raised.value.hint}"


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("https://host/a/b.git", Address("https", "host", 443)),
        ("https://a%40b@host:8443/x", Address("https", "host", 8443, "a@b")),
        ("ssh://git@[::1]:2222/~/x", Address("ssh", "::1", 2222, "git")),
        ("git@host.test:a/b.git", Address("ssh", "host.test", 22, "git")),
        ("file:///srv/a b:c@d", Address("file")),
    ],
)
def test_supported_urls(url, address):
    assert parse_repository(url) == address


@pytest.mark.parametrize(("name", "value"), [(k, it) for k in INVALID for it in INVALID[k]])
def test_invalid_value_is_refused_without_repeating_it(name, value):
    message = refusal(**{name: value})
    assert message.startswith(f"{name}: ")
    assert "hunter2" not in message


def test_token_in_place_of_the_user_name_is_refused():
    assert "never in the URL" in refusal(repository="https://hunter2@host/x")


@pytest.mark.parametrize("commit", ["abc1234", "--all", "a" * 40 + "\n"])
def test_commit_must_be_a_full_id(commit):
    with pytest.raises(Invalid, match="40 hexadecimal"):
        checked_commit(commit)


@pytest.mark.parametrize("key_format", ["RFC4716", "PEM", "PKCS8"])
def test_unusable_keys_are_explained(tmp_path, key_format):
    public = new_key(tmp_path / "key", "-t", "ecdsa", "-m", key_format, passphrase="hunter2")
    assert "passphrase" in refusal(**SSH, ssh_key=(tmp_path / "key").read_text())
    assert ".pub" in refusal(**SSH, ssh_key=public)
    assert "ssh_key: is required" in refusal(**SSH)
