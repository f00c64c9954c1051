"""The address and credentials of a git repository, and their validation.

The functions raise Invalid. No message repeats a URL or a credential.
"""

import base64
import binascii
import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from yarl import URL

from croncord.errors import FieldError, Invalid

_USER: Final = r"(?:(?P<user>\w[\w.+%~-]*)@)?"
_HOST: Final = r"(?P<host>\w[\w.-]*|\[[0-9a-fA-F:.]+\])"
_URL: Final = re.compile(
    rf"(?P<scheme>https|ssh)://{_USER}{_HOST}(?::(?P<port>\d{{1,5}}))?/[^\s?#]+", re.ASCII
)
_SCP_STYLE: Final = re.compile(rf"{_USER}{_HOST}:(?![-:]|//)[^\s?#]+", re.ASCII)
_WITH_PASSWORD: Final = re.compile(r"(?:\w+://|(?!))?+(?!\[)[^/:@]*:(?!\d+/).*@")
_INVALID_BRANCH: Final = re.compile(
    r"^[-+/.]|[/.]$|\.lock(/|$)|\.\.|//|/\.|@\{|[ ~^:?*\[\\]|^(@|HEAD)?$"
)
_PRIVATE_KEY: Final = re.compile(
    r"-----BEGIN ((?:[A-Z]+ )?)PRIVATE KEY-----\n(.+)\n-----END \1PRIVATE KEY-----", re.DOTALL
)
_UNENCRYPTED_OPENSSH_KEY: Final = b"openssh-key-v1\0\0\0\0\4none"
_HOST_KEY: Final = re.compile(r"(@\S+\s+)?\S+\s+(ssh|ecdsa|sk)-\S+\s+AAAA\S+(\s.*)?")


@dataclass(frozen=True, kw_only=True)
class Remote:
    """The place to fetch job files from. An empty `path` is the root of the repository."""

    repository: str
    branch: str
    path: str = ""
    password: str = field(default="", repr=False)
    ssh_key: str = field(default="", repr=False)
    known_hosts: str = field(default="", repr=False)


@dataclass(frozen=True)
class Address:
    """The parts of a repository URL. `scheme` is https, ssh or file."""

    scheme: str
    host: str = ""
    port: int = 0
    user: str = ""

    @property
    def origin(self) -> URL:
        """The host and port as an HTTPS URL, which selects the proxy for SSH too."""
        return URL.build(scheme="https", host=self.host, port=self.port)

    @property
    def is_azure_devops(self) -> bool:
        return f".{self.host.lower()}".endswith((".dev.azure.com", ".visualstudio.com"))

    @property
    def is_bitbucket_cloud(self) -> bool:
        return f".{self.host.lower()}".endswith(".bitbucket.org")

    def https_user(self, password: str) -> str:
        """Return the URL's user name, or the one that the host expects with this token.

        That is `x-access-token`, except on Bitbucket Cloud: `x-token-auth`, or
        `x-bitbucket-api-token-auth` with an API token.
        """
        if self.user:
            return self.user
        if not self.is_bitbucket_cloud:
            return "x-access-token"
        is_api_token = password.startswith("ATAT")  # access tokens begin with ATCT
        return "x-bitbucket-api-token-auth" if is_api_token else "x-token-auth"


def checked_remote(remote: Remote) -> Remote:
    """Validate all fields and their combination, and return them normalized."""
    address = parse_repository(remote.repository)
    _check_credential_kinds(remote, address)
    return Remote(
        repository=remote.repository,
        branch=_checked_branch(remote.branch),
        path=_checked_path(remote.path),
        password=remote.password and _checked_password(remote.password),
        ssh_key=remote.ssh_key and _checked_ssh_key(remote.ssh_key, address),
        known_hosts=remote.known_hosts and _checked_known_hosts(remote.known_hosts),
    )


def contains_password(url: str) -> bool:
    return bool(_WITH_PASSWORD.match(url))


def parse_repository(url: str) -> Address:
    if contains_password(url):
        raise _invalid(
            "repository",
            "must not contain a password or token",
            "Remove it from the URL and pass it with --password-file.",
        )
    if url.isprintable() and (address := _parse(url)):
        return address
    raise _invalid(
        "repository",
        "must be an HTTPS, SSH or file URL",
        "Use https://HOST/PATH, ssh://USER@HOST:PORT/PATH, USER@HOST:PATH or file:///PATH.",
    )


def checked_commit(commit: str) -> str:
    if not re.fullmatch(r"[0-9a-fA-F]{40}", commit):
        raise _invalid(
            "commit",
            "must be a full commit ID of 40 hexadecimal digits",
            "`git rev-parse REVISION` prints the full ID.",
        )
    return commit.lower()


def _parse(url: str) -> Address | None:
    if url.startswith("file:"):
        return Address("file") if re.fullmatch(r"file:///.+", url) else None
    match = _URL.fullmatch(url) or _SCP_STYLE.fullmatch(url)
    if match is None:
        return None
    parts = match.groupdict()
    scheme = parts.get("scheme", "ssh")
    user = parts["user"] or ""
    port = int(parts.get("port") or (443 if scheme == "https" else 22))
    if scheme == "ssh" and "%" in user:
        return None
    address = Address(scheme, parts["host"].strip("[]"), port, unquote(user))
    try:
        return address if address.origin.host and port and ":" not in address.user else None
    except ValueError:
        return None


def _check_credential_kinds(remote: Remote, address: Address) -> None:
    if remote.password and address.scheme != "https":
        raise _invalid("password", "works only with an HTTPS repository")
    if address.scheme == "https" and address.user and not remote.password:
        raise _invalid(
            "password",
            "is required if the URL contains a user name",
            "Pass the password or token with --password-file, and never in the URL.",
        )
    for name, value in (("ssh_key", remote.ssh_key), ("known_hosts", remote.known_hosts)):
        if value and address.scheme != "ssh":
            raise _invalid(name, "works only with an SSH repository")
        if not value and address.scheme == "ssh":
            raise _invalid(
                name,
                "is required for an SSH repository",
                "Pass a deploy key with --ssh-key-file and the server's host keys with --known-hosts.",
            )


def _checked_branch(branch: str) -> str:
    branch = branch.removeprefix("refs/heads/")
    if not branch.isprintable() or _INVALID_BRANCH.search(branch):
        raise _invalid("branch", "must be a branch name such as main or release/2.1")
    return branch


def _checked_path(path: str) -> str:
    parts = [part for part in path.replace("\\", "/").split("/") if part not in ("", ".")]
    normalized = "/".join(parts)
    if ".." in parts or normalized.startswith("-") or not path.isprintable():
        raise _invalid("path", "must be a directory or file inside the repository, such as jobs/")
    return normalized


def _checked_password(text: str) -> str:
    password = text.removeprefix("\ufeff").rstrip("\r\n")
    if not password or not password.isprintable():
        raise _invalid("password", "must be one line that contains only the password or token")
    return password


def _checked_ssh_key(text: str, address: Address) -> str:
    key = "\n".join(_lines(text))
    if key.startswith("PuTTY-User-Key-File"):
        raise _invalid(
            "ssh_key", "is in PuTTY format", "In PuTTYgen, choose Conversions > Export OpenSSH key."
        )
    match = _PRIVATE_KEY.fullmatch(key)
    if match is None or not key.isascii():
        raise _invalid(
            "ssh_key",
            "must be a private key in OpenSSH or PEM format",
            "Use the whole file that ssh-keygen created, not the one that ends in .pub.",
        )
    if _has_passphrase(kind=match[1].strip(), body=match[2]):
        key_type = "rsa" if address.is_azure_devops else "ed25519"
        raise _invalid(
            "ssh_key",
            "is protected by a passphrase, which a node cannot enter",
            f"Create a deploy key without one: `ssh-keygen -t {key_type} -N '' -f deploy-key`.",
        )
    return key + "\n"


def _has_passphrase(*, kind: str, body: str) -> bool:
    if kind != "OPENSSH":
        return kind == "ENCRYPTED" or ",ENCRYPTED" in body
    try:
        return not base64.b64decode(body).startswith(_UNENCRYPTED_OPENSSH_KEY)
    except binascii.Error:
        raise _invalid("ssh_key", "is incomplete", "Copy the whole key file again.") from None


def _checked_known_hosts(text: str) -> str:
    entries = [line for line in _lines(text) if not line.startswith("#")]
    if not entries or not all(_HOST_KEY.fullmatch(entry) for entry in entries):
        raise _invalid(
            "known_hosts",
            "must consist of lines such as `git.example.com ssh-ed25519 AAAA…`",
            "`ssh-keyscan HOST` prints them. Compare them with the keys that the server's owner publishes.",
        )
    return "\n".join(entries) + "\n"


def _lines(text: str) -> list[str]:
    return [line.strip() for line in text.removeprefix("\ufeff").splitlines() if line.strip()]


def _invalid(name: str, message: str, hint: str = "") -> Invalid:
    return Invalid([FieldError(name, message)], hint=hint)
