"""Validation of the SMTP settings, and the rules for keeping their stored secret."""

from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

import msgspec

from croncord.domain.notifications.model import (
    DEFAULT_SMTP_PORTS,
    SMTP_SEAL,
    MailAddress,
    Smtp,
    SmtpOAuth,
)
from croncord.errors import FieldError
from croncord.features.notifications.operations import SmtpBody, SmtpOAuthBody
from croncord.net.http_client import mail_address_error, url_error


class _Sender(msgspec.Struct):
    sender: MailAddress


def smtp_errors(body: SmtpBody, old: Smtp) -> Iterator[FieldError]:
    """Yield the validation errors of settings that replace `old`."""
    if body.oauth is not None:
        yield from _oauth_errors(body, body.oauth)
    if not body.host:
        return
    if not body.host.isprintable() or any(c.isspace() or c in "/@" for c in body.host):
        yield FieldError("smtp.host", "must be a hostname or IP address")
    elif body.host.count(":") == 1:
        yield FieldError("smtp.host", "must not include a port; set the port in smtp.port")
    try:
        msgspec.convert({"sender": body.sender}, _Sender)
    except msgspec.ValidationError:
        yield FieldError("smtp.sender", "must be an email address such as cron@example.com")
    if message := mail_address_error(body.sender):
        yield FieldError("smtp.sender", message)
    if body.username and body.security == "none":
        message = (
            "must be starttls or tls when a username is set, so that the password is not sent "
            "unencrypted"
        )
        yield FieldError("smtp.security", message)
    if body.username and _new_secret(body) is None:
        yield from _missing_secret_errors(body, old)


def _oauth_errors(body: SmtpBody, oauth: SmtpOAuthBody) -> Iterator[FieldError]:
    if not _is_token_url(oauth.token_url):
        message = (
            "must be an HTTPS URL without credentials or a query, such as "
            "https://login.microsoftonline.com/TENANT_ID/oauth2/v2.0/token"
        )
        yield FieldError("smtp.oauth.token_url", message)
    if not oauth.client_id or not oauth.client_id.isprintable():
        yield FieldError("smtp.oauth.client_id", "must be the client ID of the application")
    if not body.username:
        yield FieldError("smtp.username", "must be the address of the mailbox when OAuth is used")
    if body.password is not None:
        message = "cannot be combined with OAuth; omit the password, or turn OAuth off"
        yield FieldError("smtp.password", message)


def _is_token_url(url: str) -> bool:
    if url_error(url):
        return False
    parts = urlsplit(url)
    return parts.scheme == "https" and "@" not in parts.netloc and not parts.query


def _missing_secret_errors(body: SmtpBody, old: Smtp) -> Iterator[FieldError]:
    """Allow a stored secret only with the servers for which it was entered."""
    field = "smtp.oauth.client_secret" if body.oauth else "smtp.password"
    if not old.sealed or (body.oauth is None) != (old.oauth is None):
        when = "OAuth is used" if body.oauth else "a username is set"
        yield FieldError(field, f"is required when {when}")
    elif body.host != old.host:
        yield FieldError(field, "must be entered again when you change the SMTP host")
    elif _oauth_of(body) != old.oauth:
        yield FieldError(field, "must be entered again when you change the OAuth settings")


def updated_smtp(body: SmtpBody, old: Smtp, seal: Callable[[str, str], tuple[bytes, str]]) -> Smtp:
    """Return the settings to store for a valid request. `seal` returns a ciphertext and its key ID."""
    oauth = _oauth_of(body)
    secret = _new_secret(body)
    sealed = b""
    key_id = ""
    if body.username and secret is not None:
        sealed, key_id = seal(SMTP_SEAL, secret)
    elif body.username and oauth == old.oauth:
        sealed = old.sealed
        key_id = old.key_id
    return Smtp(
        host=body.host,
        port=_port(body, old),
        security=body.security,
        sender=body.sender,
        username=body.username,
        sealed=sealed,
        key_id=key_id,
        oauth=oauth,
    )


def _port(body: SmtpBody, old: Smtp) -> int:
    if body.port is not msgspec.UNSET:
        return body.port
    # Stored settings can have 587 with any security mode. Repeating their request changes nothing.
    if (old.host, old.security, old.port) == (body.host, body.security, 587):
        return old.port
    return DEFAULT_SMTP_PORTS[body.security]


def _new_secret(body: SmtpBody) -> str | None:
    return (body.oauth.client_secret or None) if body.oauth else body.password


def _oauth_of(body: SmtpBody) -> SmtpOAuth | None:
    if (oauth := body.oauth) is None:
        return None
    return SmtpOAuth(token_url=oauth.token_url, client_id=oauth.client_id, scope=oauth.scope)
