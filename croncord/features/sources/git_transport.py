"""The environment in which git reaches one repository: credentials, proxy and trusted CAs.

Credentials are in anonymous memory files, which git and ssh open through /proc. They are never in
arguments, in environment variables or on disk, and they disappear when the node's process ends.
"""

import base64
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final
from urllib.parse import quote

from croncord.errors import ConfigError
from croncord.features.sources import git_tunnel, git_upload_pack
from croncord.features.sources.git_errors import GitError, explain, unexplained
from croncord.features.sources.git_remote import Remote, parse_repository
from croncord.net.proxies import Proxy, proxy_for
from croncord.net.proxy_variables import without_passwords
from croncord.storage.memory_file import create_memory_file
from croncord.tls.trust import CA_VARIABLES

_ENVIRONMENT: Final = {
    "HOME": os.devnull,
    "LC_ALL": "C",
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_TERMINAL_PROMPT": "0",
    "GIT_ALLOW_PROTOCOL": "https:ssh:file",
    "GIT_ALLOC_LIMIT": "256m",
    "GIT_SSH_VARIANT": "ssh",
}
_CONFIGURATION: Final = {
    "core.bigFileThreshold": "16m",
    "fetch.unpackLimit": "1",  # a download stays one file, to which the file size limit applies
    "gc.auto": "0",
    "maintenance.auto": "false",
    "pack.threads": "1",
    "http.emptyAuth": "false",  # git would log in with root's Kerberos ticket
    "http.followRedirects": "false",
    "http.proxyAuthMethod": "basic",
    "safe.directory": "*",
}
_NO_FETCHES: Final = "GIT_ALLOW_PROTOCOL=none"
"""A local partial clone must not fetch missing objects with commands that its owner configured."""
_SSH_OPTIONS: Final = {
    "BatchMode": "yes",
    "StrictHostKeyChecking": "yes",
    "GlobalKnownHostsFile": os.devnull,
    "UpdateHostKeys": "no",
    "CheckHostIP": "no",
    "IdentitiesOnly": "yes",
    "IdentityAgent": "none",
    "PreferredAuthentications": "publickey",
    "LogLevel": "ERROR",
}


class GitTransport:
    """The settings for fetching the remote `origin`. They are valid until `cleanup` closes."""

    def __init__(self, remote: Remote, cleanup: ExitStack, reader: Sequence[int] = ()) -> None:
        """`reader` has the IDs of the `Identity` that reads a `file:` repository."""
        self._reader = reader
        self._remote = remote
        self._cleanup = cleanup
        self._address = parse_repository(remote.repository)
        self._proxy = self._find_proxy()
        login = f"{self._address.https_user(remote.password)}:{remote.password}"
        self._basic_credentials = base64.b64encode(login.encode()).decode()

    def environment(self) -> dict[str, str]:
        git = _require("git", "git")
        settings = _CONFIGURATION | {"remote.origin.url": self._remote.repository}
        if self._address.scheme == "https":
            settings |= self._https_settings()
        elif self._address.scheme == "ssh":
            settings["core.sshCommand"] = self._ssh_command()
        else:
            settings["remote.origin.uploadpack"] = f"{_NO_FETCHES} {self._upload_pack_command(git)}"
        text = "".join(_setting_text(name, value) for name, value in settings.items() if value)
        kept = {name: os.environ[name] for name in ("PATH", *CA_VARIABLES) if name in os.environ}
        return kept | _ENVIRONMENT | {"GIT_CONFIG_GLOBAL": self._memory_file(text)}

    def error(self, output: str, revision: str) -> GitError:
        """Return the error for git's output, in which a server may have repeated credentials."""
        if error := explain(output, self._address, self._proxy, revision):
            return error
        if self._remote.password:
            # Git converts the encoding of an error page, so masking could miss the password there.
            output = re.sub(r"(?m)^remote:.*", "", output)
            output = output.replace(self._basic_credentials, "***")
            output = output.replace(self._remote.password, "***")
        return unexplained(without_passwords(output, os.environ))

    def _find_proxy(self) -> Proxy | None:
        if self._address.scheme == "file":
            return None
        try:
            return proxy_for(self._address.origin, os.environ)
        except ConfigError as error:
            raise GitError(error.message, "Correct the variable and restart the node.") from None

    def _https_settings(self) -> dict[str, str]:
        trusted = ssl.get_default_verify_paths()
        ca_file = trusted.cafile and str(Path(trusted.cafile).absolute())
        settings = {
            "http.sslCAInfo": ca_file,
            "http.sslCAPath": trusted.capath and str(Path(trusted.capath).absolute()),
            "http.proxySSLCAInfo": ca_file,
        }
        if self._address.user:
            settings["remote.origin.url"] = "https://" + self._remote.repository.partition("@")[2]
        if self._remote.password:
            settings["http.extraHeader"] = f"Authorization: Basic {self._basic_credentials}"
        if proxy := self._proxy:
            login = base64.b64decode(proxy.authorization.removeprefix("Basic "))
            prefix = ":".join(quote(part, safe="") for part in login.split(b":", 1))
            address = f"{proxy.url.host_subcomponent}:{proxy.url.port}"
            settings["http.proxy"] = f"{proxy.url.scheme}://{prefix and prefix + '@'}{address}"
        return settings

    def _upload_pack_command(self, git: str) -> str:
        if not self._reader:
            return "git upload-pack"
        ids = ",".join(map(str, self._reader))
        return shlex.join([sys.executable, "-I", "-S", git_upload_pack.__file__, ids, git])

    def _ssh_command(self) -> str:
        _require("ssh", "openssh-client (on RHEL, openssh-clients)")
        options = _SSH_OPTIONS | {
            "IdentityFile": self._memory_file(self._remote.ssh_key),
            "UserKnownHostsFile": self._memory_file(self._remote.known_hosts),
        }
        if self._proxy:
            options["ProxyCommand"] = self._tunnel_command(self._proxy).replace("%", "%%")
        arguments = (f"-o{name}={value}" for name, value in options.items())
        return shlex.join(["ssh", "-F", os.devnull, *arguments])

    def _tunnel_command(self, proxy: Proxy) -> str:
        target = f"{self._address.origin.host_subcomponent}:{self._address.port}"
        login = proxy.authorization and f"Proxy-Authorization: {proxy.authorization}\r\n"
        arguments = {
            "host": proxy.url.raw_host,
            "port": proxy.url.port,
            "uses_tls": proxy.url.scheme == "https",
            "request": f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n",
        }
        file = self._memory_file(json.dumps(arguments))
        return shlex.join([sys.executable, "-I", git_tunnel.__file__, file])

    def _memory_file(self, text: str) -> str:
        """Return a path to the text. Passing the descriptor would not work: ssh closes it."""
        file = self._cleanup.enter_context(os.fdopen(create_memory_file("git"), "wb"))
        os.fchmod(file.fileno(), 0o600)
        file.write(text.encode(errors="surrogateescape"))
        file.flush()
        return f"{self._process_with(file.fileno())}/fd/{file.fileno()}"

    def _process_with(self, descriptor: int) -> Path:
        """Return a process in /proc through which git can open the descriptor."""
        if os.getresuid()[2] == os.geteuid():
            return Path("/proc/self").resolve()
        # A node that can become root again is closed to its children; see `former_user`.
        holder = subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, pass_fds=[descriptor])
        return Path("/proc", str(self._cleanup.enter_context(holder).pid))


def _setting_text(name: str, value: str) -> str:
    section, _, key = name.rpartition(".")
    escaped = value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
    return f'[{section}]\n{key} = "{escaped}"\n'


def _require(program: str, package: str) -> str:
    if (path := shutil.which(program)) is None:
        raise GitError(
            f"the program {program} is not installed on the node that fetches the repository",
            f"Install the package {package} on every member.",
        )
    return path
