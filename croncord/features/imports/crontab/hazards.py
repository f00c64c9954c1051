"""Recognizes the lines that are better left to cron: a tool rewrites them, or the node needs them.

The tools are Ansible, Puppet, Chef, Salt, CFEngine and whenever. Only the line itself is examined,
not the scripts that it calls.
"""

import re
from typing import Final

_TOOL: Final = r"(ansible|puppet|chef|salt|cfengine|whenever)"
_OF_NEXT_LINE: Final = re.compile(rf"# ?{_TOOL}(?: name|_cron_identifier)?:")
_BLOCK: Final = re.compile(rf"#+ *(begin|end)\b.*?\b{_TOOL}\b")
_OF_ALL_BELOW: Final = re.compile(
    rf"\b(?:managed|generated|maintained|controlled|deployed) (?:by|with|via) {_TOOL}"
    rf"|\b{_TOOL}[ _-](?:managed|generated|controlled)"
)
_NETWORK: Final = (
    r"(?:croncord|network(?:ing|-manager)?|NetworkManager|systemd-(?:networkd|resolved)|dhcpcd"
    r"|wpa_supplicant|openvpn|wg-quick|tailscaled|zerotier-one|strongswan|ipsec|tinc|autossh)\b"
)
_START: Final = r"(?:re)?start\b"
_REPAIRS_NETWORK: Final = re.compile(
    r"""(?:^|[;&|({'"]|\b(?:then|else|sudo|nohup|exec)\s)\s*+(?:(?:/usr)?(?:/local)?/s?bin/)?(?:"""
    rf"systemctl (?:-\S+ )*(?:try-)?{_START} (?:[\w@.-]+ )*{_NETWORK}"
    rf"|(?:service |/etc/init\.d/){_NETWORK}\S* {_START}"
    r"|(?:ifup|dhclient|dhcpcd|openvpn|openconnect|openfortivpn|autossh|pon)(?:\s|$)"
    r"|(?:wg-quick|tailscale|ipsec|ifconfig|nmcli|ip link set) (?:[\w.-]+ )*(?:up|connect|restart)\b"
    r"|ip route (?:add|replace)|netplan apply|croncord (?:serve|worker)\b)"
    r"|\bping [^|]*\|\|.*\b(?:reboot|shutdown)\b|reresolve-dns"
    r"|(?i:(?:wifi|wlan|vpn|network)[-_]?(?:watchdog|reconnect|restart|rebooter|keepalive)"
    r"|(?:start|connect|fix)[-_]?(?:wifi|wlan|vpn|network))"
)
_CHARACTERS_MAX: Final = 1000
"""Only so much of a user's line is searched, to limit the time."""


def managers(text: str) -> dict[int, str]:
    """Return the tool that writes a line according to the crontab's comments, by line number."""
    found = {}
    of_next = ""
    of_block = ""
    of_all = ""
    for number, raw in enumerate(text.lower().split("\n"), 1):
        line = raw.strip()[:_CHARACTERS_MAX]
        if re.match(r"[-*@~\d]", line):
            if tool := of_next or of_block or of_all:
                found[number] = tool.capitalize()
            of_next = ""
        elif named := _OF_NEXT_LINE.match(line):
            of_next = named[1]
        elif block := _BLOCK.match(line):
            of_block = block[2] if block[1] == "begin" else ""
        elif line.startswith("#"):
            of_next = ""  # the tool has disabled its line
            if (header := _OF_ALL_BELOW.search(line)) and not re.search(
                r"\bnot\W+\Z", line[: header.start()]
            ):
                of_all = header[1] or header[2]
    return found


def repairs_network(command: str) -> bool:
    """Whether it evidently repairs the network, starts a VPN or starts CronCord."""
    return bool(_REPAIRS_NETWORK.search(" ".join(command[:_CHARACTERS_MAX].split())))


def starts_croncord(command: str) -> bool:
    found = _REPAIRS_NETWORK.finditer(" ".join(command[:_CHARACTERS_MAX].split()))
    return any("croncord" in it[0] for it in found)


def edits_crontab(command: str, file: str) -> bool:
    """Whether it evidently rewrites or removes its own crontab, as a line for a single run does."""
    pattern = (
        rf"\bcrontab (?:-u \S+ )?-r?(?![\w-])|\b(?:rm|mv|sed -i)\b.*{re.escape(file)}(?![\w.-])"
    )
    return "cron" in command and bool(re.search(pattern, command[:_CHARACTERS_MAX]))
