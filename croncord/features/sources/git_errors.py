"""Translation of the output of git and ssh into errors with a cause and a next step."""

import re
from typing import Final

from croncord.features.sources.git_remote import Address
from croncord.net.proxies import Proxy, bypass_hint, proxy_refusal

_CAUSES: Final = (
    (
        r"couldn't find remote ref|not our ref|unadvertised object",
        "the repository has no {revision}",
        "Check the spelling, and that it was pushed.",
    ),
    (
        r"HOST IDENTIFICATION HAS CHANGED|Host key for .* has changed|REVOKED HOST KEY",
        "the SSH host key of {host} differs from the one in the source's known hosts",
        "Ask the server's owner whether the key was replaced. If so, update --known-hosts.",
    ),
    (
        r"Host key verification failed",
        "the source's known hosts contain no SSH host key for {host}, port {port}",
        "Verify the output of `ssh-keyscan -p {port} {host}` and pass it with --known-hosts.",
    ),
    (r"Load key ", "ssh cannot load the source's key", "Set it again with --ssh-key-file."),
    (
        r"No user exists for uid",
        "ssh does not start because the node's user ID has no account",
        "Run the node as a user that is in /etc/passwd, or use an HTTPS URL.",
    ),
    (
        r"Permission denied \(|Authentication failed|not read (Username|Password)|returned error: 40[13]",
        "{denial}",
        "{credential_hint}",
    ),
    (
        r"returned error: 30\d",
        "{host} responded with a redirect, which CronCord does not follow",
        "Use the repository's current clone URL, which usually ends in .git.",
    ),
    (
        r"returned error: (429|5\d\d)",
        "{host} responded with HTTP {match[1]}",
        "Check the status of the git server.",
    ),
    (
        r"certificate verif|SSL certificate|certificate subject name|server verification failed",
        "the TLS certificate of {host} is not trusted, has expired or is for another host",
        "For a private CA, add its certificate to the system's trust store, or set SSL_CERT_FILE.",
    ),
    (
        r"does not appear to be a git repository|repository .*not found|is this a git repository",
        "there is no readable git repository at the source's URL",
        "Check the URL and the read permission. A file:// repository must exist on every member, where the job user reads it.",
    ),
    (
        r"No space left on device|Disk quota exceeded",
        "the disk of the node's data directory is full",
        "Free some disk space.",
    ),
)
_AZURE_KEY_REJECTION: Final = "remote: Public key authentication failed"
"""Identifies Azure DevOps Server too, which can have any host name."""
_PROXY_STATUS: Final = re.compile(r"(?:CONNECT tunnel failed, response|Received HTTP code) (\d{3})")
_NO_CONNECTION: Final = re.compile(
    r"Could not resolve \w+|Failed to connect|Connection (refused|timed out|reset|closed)"
    r"|No route to host|Network is unreachable"
)
_EXCERPT_CHARACTERS: Final = 300


class GitError(Exception):
    """The repository cannot be fetched or read. The texts contain no credentials."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint


class UnexplainedGitError(GitError):
    """A failure without a known cause, so a damaged cache may be responsible."""


def explain(output: str, address: Address, proxy: Proxy | None, revision: str) -> GitError | None:
    """Return the error for git's standard error, or None if its cause is unknown."""
    for pattern, message, hint in _CAUSES:
        if match := re.search(pattern, output, re.IGNORECASE):
            denial, credential_hint = _denial(output, address)
            values = vars(address) | {"revision": revision, "match": match}
            values |= {"denial": denial, "credential_hint": credential_hint}
            return GitError(message.format_map(values), hint.format_map(values))
    if proxy and (match := _PROXY_STATUS.search(output)):
        message, _, advice = proxy_refusal(proxy, address.origin, int(match[1])).partition("; ")
        return GitError(message, f"{advice[0].upper()}{advice[1:]}.")
    if match := _NO_CONNECTION.search(output):
        route = f" through {proxy}" if proxy else ""
        if proxy:
            hint = f"Check the proxy or, {bypass_hint(address.origin)}."
        else:
            hint = "Check the URL, DNS and firewall. If the node needs a proxy, set HTTPS_PROXY."
        return GitError(
            f"{address.host}, port {address.port}, cannot be reached{route}: {match[0].lower()}",
            hint,
        )
    return None


def _denial(output: str, address: Address) -> tuple[str, str]:
    """Return the message and the hint for a rejected credential."""
    if address.scheme == "ssh":
        hint = "Add the public key to the repository as a deploy key, and check the user name in the URL."
        if address.is_azure_devops or _AZURE_KEY_REJECTION in output:
            hint = (
                "Azure DevOps accepts only RSA keys (`ssh-keygen -t rsa`). Add the public key to the SSH "
                "public keys of a user who can read the repository, and check that it has not expired."
            )
        return f"{address.host} rejected the SSH key", hint
    if address.is_azure_devops:
        advice = "Use a personal access token with the scope Code (Read)."
    elif address.is_bitbucket_cloud:
        advice = "For an access token or an API token, remove the user name from the URL."
    else:
        advice = "If the token needs a certain user name, use https://USER@HOST/PATH."
    hint = f"Pass a token that can read it with --password-file. {advice}"
    return f"{address.host} denied access to the repository", hint


def unexplained(masked_output: str) -> GitError:
    excerpt = "".join(filter(str.isprintable, " ".join(masked_output.split())))[
        :_EXCERPT_CHARACTERS
    ]
    return UnexplainedGitError(
        f"git failed: {excerpt or 'it was killed'}",
        "Check that `git clone --depth 1` works with this URL on the leader's host.",
    )
