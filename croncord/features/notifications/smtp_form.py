"""The mail server's fields, in the notification settings and in the first email channel's form."""

from typing import Any, Final

from croncord.domain.fields import write_fields
from croncord.domain.notifications.model import DEFAULT_SMTP_PORTS
from croncord.errors import FieldError, Invalid
from croncord.features.notifications.operations import SmtpView
from croncord.web.forms import Form
from croncord.web.pages.settings.forms import text_of

_SECURITY: Final = (
    ("starttls", "STARTTLS"),
    ("tls", "Implicit TLS"),
    ("none", "None (unencrypted)"),
)
_TYPED: Final = ("host", "port", "security", "sender", "username")
_OAUTH_TYPED: Final = ("token_url", "client_id", "scope")


def smtp_values(stored: SmtpView, rejected: Form | None) -> dict[str, Any]:
    """Return what `smtp_fields.html` shows: the stored server, or a rejected form without secrets."""
    values: dict[str, Any] = write_fields(stored)
    values["oauth"] = values.get("oauth") or dict.fromkeys(_OAUTH_TYPED, "")
    if rejected is not None:
        values |= {name: text_of(rejected, f"smtp.{name}") for name in _TYPED}
        values["oauth"] = {name: text_of(rejected, f"smtp.oauth.{name}") for name in _OAUTH_TYPED}
    if values["port"] == DEFAULT_SMTP_PORTS.get(values["security"]):
        values["port"] = ""  # so that it follows the chosen encryption
    return values | {
        "securities": _SECURITY,
        "password_note": _secret_note(rejected, "password", is_stored=stored.has_password),
        "client_secret_note": _secret_note(rejected, "client_secret", is_stored=bool(stored.oauth)),
    }


def _secret_note(rejected: Form | None, name: str, *, is_stored: bool) -> str:
    if rejected is not None and rejected.get(name):
        return "Enter it again"
    return "Unchanged" if is_stored else ""


def smtp_from(post: Form) -> dict[str, Any]:
    """Return the SMTP fields of a form. Raises Invalid."""
    security = text_of(post, "smtp.security") or "starttls"
    port = text_of(post, "smtp.port") or str(DEFAULT_SMTP_PORTS.get(security, 587))
    if not (port.isascii() and port.isdecimal()) or len(port) > 5:
        raise Invalid([FieldError("smtp.port", f"{port[:16]!r} is not a valid port")])
    smtp: dict[str, Any] = {
        "host": text_of(post, "smtp.host"),
        "port": int(port),
        "security": security,
        "sender": text_of(post, "smtp.sender"),
        "username": text_of(post, "smtp.username"),
    }
    if password := str(post.get("password", "")):
        smtp["password"] = password
    oauth = {name: text_of(post, f"smtp.oauth.{name}") for name in ("token_url", "client_id")}
    if any(oauth.values()):
        optional = {
            "scope": text_of(post, "smtp.oauth.scope"),
            "client_secret": text_of(post, "client_secret"),
        }
        smtp["oauth"] = oauth | {name: value for name, value in optional.items() if value}
    return smtp
