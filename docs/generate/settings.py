"""The page of node settings, from the table that `croncord serve` builds its options from."""

from typing import Final

from croncord.config.setting_table import SETTING_GROUPS, Setting
from croncord.config.settings import Settings
from croncord.net.proxy_variables import PROXY_VARIABLES
from croncord.tls.trust import CA_VARIABLES
from docs.generate.cli import command_parser, option_text
from docs.generate.markdown import Page, code, codes, link, require_all, see, sentence, table

INTRODUCTION: Final = """
These are the settings of a node, `croncord serve`. Each row has the name in the configuration file, the option and the
environment variable.
"""
NOTES: Final = {
    "network": "The default addresses are different for a node that has the `join` setting or already belongs to a "
    "cluster with other nodes. Such a node listens on the IP address from its previous start, if the host still has "
    "that address, and otherwise on the IP address that it uses to reach the cluster.",
    "container jobs": "These settings apply to members and workers.",
    "external secrets": "The node that runs a job reads its external secrets, so configure every member and worker "
    "that should run such jobs. To rotate the token, the secret ID or the CA certificate, replace its file. You do "
    "not need to restart the node.",
    "limits and credentials": "Each member enforces its own values, so use the same ones on all members. Workers "
    "ignore these settings.",
}
VARIABLES: Final = """
These are environment variables only; see [Outbound proxy](../operate/configuration.md#outbound-proxy). The lowercase
names of the proxy variables also work, and have priority if both are set. CronCord does not read `~/.netrc`.
"""
_VARIABLES: Final = {
    "HTTPS_PROXY": "The proxy for `https://` URLs. Without a scheme, `http://` is assumed, and without a port, that of the "
    "scheme. Write `%` in a password as `%25`; other characters may be percent-encoded too. Only Basic "
    "authentication is supported, and SOCKS proxies are not.",
    "HTTP_PROXY": "The proxy for `http://` URLs. This proxy can read the requests, including their keys and tokens.",
    "NO_PROXY": "Comma-separated hosts to connect to directly: domains (which include their subdomains), IP addresses, "
    "networks, or `*` for all. An entry can end with `:PORT`. Names are not resolved, so a network matches only "
    "URLs that contain an IP address.",
    "SSL_CERT_FILE": "A PEM file with CA certificates that the node's user can read. It replaces the system's file, so append the"
    " system's CAs if you also use public services.",
    "SSL_CERT_DIR": "A directory of CA certificates, prepared with `openssl rehash`. It replaces the system's directory.",
}
_GUIDES: Final = {
    "container jobs": "jobs/containers",
    "external secrets": "secure/external-secrets",
    "single sign-on (SSO) with OpenID Connect": "secure/sso",
    "data_dir": "reference/backups#data-directory",
    "role": "operate/high-availability#node-roles",
    "label": "jobs/placement",
    "host_shutdown_wait_seconds": "operate/systemd#boot-and-shutdown",
    "shutdown_wait_seconds": "operate/container-image#stopping-a-node",
    "health_http": "operate/monitoring#health-checks",
    "run_jobs": "operate/workers#members-without-jobs",
    "notify_command": "reference/alerts#command-channels",
    "public_url": "operate/proxy#public-url",
    "trusted_proxies": "operate/proxy#trusted-proxies",
    "peer": "reference/installation#use-a-static-peer-list",
    "secret_file": "secure/cluster-secret",
    "accept_secret_file": "secure/cluster-secret#rotating-the-cluster-secret",
    "no_tls": "secure/tls#running-without-tls",
    "tls_auto": "secure/tls#automatic-tls",
    "tls_cert": "secure/tls#creating-certificates",
    "tls_mode": "secure/tls#enabling-tls-on-a-running-cluster",
    "webhook_rate_limit": "reference/webhooks#rate-limit",
    "token_max_age_days": "reference/access#maximum-token-age",
    "password_sign_in": "secure/sso#turning-off-password-sign-in",
    "notify_allowed_hosts": "secure/threat-model#notifications-and-outbound-connections",
    "log_level": "operate/monitoring#daemon-log",
    "log_audit_entries": "secure/audit#sending-entries-to-syslog",
}
"""By group or by setting."""


def page() -> Page:
    described = [it.name for group in SETTING_GROUPS.values() for it in group]
    require_all(Settings.__struct_fields__, described, "setting_table.py")
    guide = f"{link('operate/configuration')} explains how to set them."
    blocks = ["# Node settings", f"{INTRODUCTION.rstrip()} {guide}"]
    for title, group in SETTING_GROUPS.items():
        blocks += [
            f"## {title[0].upper()}{title[1:]}",
            see(NOTES.get(title, ""), _GUIDES.get(title)),
            table(("Setting, option and variable", "Default", "Description"), map(_row, group)),
        ]
    names = (it.upper() for it in (*PROXY_VARIABLES, *CA_VARIABLES))
    require_all(names, _VARIABLES, "docs/generate/settings.py")
    rows = ([code(name), about] for name, about in _VARIABLES.items())
    return [
        *blocks,
        "## Proxy and CA variables",
        VARIABLES,
        table(("Variable", "Description"), rows),
    ]


def _row(setting: Setting) -> list[str]:
    actions = (it for it in command_parser("serve")._actions if it.dest == setting.name)
    options = (code(setting.option) if setting.choices else option_text(it) for it in actions)
    names = [code(setting.name), *options, code(f"CRONCORD_{setting.name.upper()}")]
    about = sentence(setting.about, of=setting.name)
    if setting.choices:
        about += f" One of {codes(setting.choices)}."
    if setting.is_list:
        about += " Multiple values."
    default = setting.implied or code(setting.default) or "none"
    return [", ".join(names), default, see(about, _GUIDES.get(setting.name))]
