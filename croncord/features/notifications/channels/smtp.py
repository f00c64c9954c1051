"""One SMTP session (RFC 5321) that records how far the message got. It can be cancelled at any step."""

import asyncio
import re
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from email.message import EmailMessage
from email.policy import SMTP
from typing import Final, NamedTuple, TypeVar

import aiosmtplib
from aiosmtplib import SMTPStatus

from croncord.domain.notifications.model import DEFAULT_SMTP_PORTS, Smtp
from croncord.net.connection_errors import tls_error_text
from croncord.text.os_errors import os_error_text
from croncord.tls.trust import tls_context

T = TypeVar("T")

STEP_SECONDS: Final = 300.0
CONFIRMATION_SECONDS: Final = 600.0
"""The timeouts of RFC 5321, 4.5.3.2: for a command, and for the response to the final dot."""
_QUIT_SECONDS: Final = 2.0
_SHOWN_CHARACTERS: Final = 200
_PASSWORDS_DISABLED: Final = re.compile(
    r"basic authentication is (disabled|not supported)", re.IGNORECASE
)
_USE_OAUTH: Final = "set up OAuth in the SMTP settings, or use a relay that needs no password"


class SmtpError(Exception):
    """The session ended before the server accepted the message."""

    def __init__(self, message: str, *, code: int = 0) -> None:
        super().__init__(message)
        self.code = code
        """The server's response code; 0 if there was no valid response."""


class Rejection(NamedTuple):
    """The server's response for a recipient that it did not accept."""

    code: int
    text: str


class Session:
    """Sends one message over one connection."""

    def __init__(self, smtp: Smtp, secret: str, *, greeting_seconds: float) -> None:
        """`secret` is the password, or the access token if the settings use OAuth."""
        self._smtp = smtp
        self._secret = secret
        self._greeting_seconds = greeting_seconds
        self._client = aiosmtplib.SMTP(
            hostname=smtp.host,
            port=smtp.port,
            use_tls=smtp.security == "tls",
            start_tls=False,
            tls_context=tls_context(),
            timeout=None,
        )
        self.rejected: dict[str, Rejection] = {}
        """The recipients that the server rejected, temporarily or permanently."""
        self.is_sent = False
        """Whether the whole message was transmitted, so that the server may deliver it."""

    async def send(
        self,
        message: EmailMessage,
        sender: str,
        recipients: Sequence[str],
        on_sent: Callable[[], None],
    ) -> None:
        """Send the message to the recipients that the server accepts. Raises SmtpError."""
        try:
            await self._connect()
            if self._smtp.username:
                await self._step("AUTH", self._authenticate())
            is_utf8 = not "".join((sender, *recipients)).isascii()
            await self._send_envelope(sender, recipients, is_utf8=is_utf8)
            if any(to not in self.rejected for to in recipients):
                await self._send_data(encoded(message, is_utf8=is_utf8), on_sent)
            with suppress(SmtpError):
                await self._step("QUIT", self._client.quit(), _QUIT_SECONDS)
        finally:
            # A regular close of a TLS connection would wait for the server.
            if isinstance(transport := self._client.transport, asyncio.WriteTransport):
                transport.abort()
            self._client.close()

    async def _connect(self) -> None:
        client = self._client
        smtp = self._smtp
        try:
            await self._step("the greeting", client.connect(), self._greeting_seconds)
        except SmtpError as error:
            raise SmtpError(f"{error}{self._encryption_hint(error)}", code=error.code) from None
        await self._step("EHLO", self._greet())
        if smtp.security != "starttls":
            return
        if not client.supports_extension("starttls"):
            raise SmtpError(
                f"{smtp.host} does not offer STARTTLS on port {smtp.port}; use another port, or "
                "set the SMTP security to none for a relay without encryption"
            )
        await self._step("STARTTLS", client.starttls())
        await self._step("EHLO", self._greet())

    def _encryption_hint(self, error: SmtpError) -> str:
        cause = error.__cause__
        smtp = self._smtp
        if isinstance(cause, ssl.SSLError) and cause.reason == "WRONG_VERSION_NUMBER":
            return (
                f"; port {smtp.port} does not use implicit TLS, so set the SMTP security to "
                f"starttls, or use port {DEFAULT_SMTP_PORTS['tls']}"
            )
        is_silent = isinstance(cause, TimeoutError | aiosmtplib.SMTPServerDisconnected)
        if is_silent and smtp.security != "tls":
            return f"; if port {smtp.port} uses implicit TLS, set the SMTP security to tls"
        return ""

    async def _greet(self) -> None:
        client = self._client
        name = client.local_hostname or ""
        if "." not in name:  # RFC 5321, 4.1.4 requires a full name or an address literal
            address = client.get_transport_info("sockname")[0]
            name = f"[IPv6:{address}]" if ":" in address else f"[{address}]"
        try:
            await client.ehlo(hostname=name)
        except aiosmtplib.SMTPHeloError as error:
            if error.code < 500:
                raise
            await client.helo(hostname=name)

    async def _authenticate(self) -> None:
        client = self._client
        smtp = self._smtp
        offered = client.server_auth_methods
        if smtp.oauth:
            usable = {"xoauth2": client.auth_xoauth2}
        else:
            usable = {
                "plain": client.auth_plain,
                "login": client.auth_login,
                "cram-md5": client.auth_crammd5,
            }
        methods = [method for name, method in usable.items() if name in offered]
        if not methods:
            raise SmtpError(self._no_method_text(offered))
        rejection = None
        for method in methods:
            try:
                await method(smtp.username, self._secret)
            except aiosmtplib.SMTPAuthenticationError as error:
                rejection = error
                if error.code < 500:
                    break
            except aiosmtplib.SMTPServerDisconnected as error:
                # Some servers disconnect after a rejection, which is then the cause to report.
                raise (rejection or error) from None
            else:
                return
        assert rejection is not None
        raise rejection

    def _no_method_text(self, offered: Sequence[str]) -> str:
        host = self._smtp.host
        if not offered:
            return f"{host} does not offer authentication; remove the SMTP username or use another port"
        offers = f"{host} offers only {', '.join(offered).upper()[:_SHOWN_CHARACTERS]}"
        if self._smtp.oauth:
            return f"{offers}, not XOAUTH2; use a password instead of OAuth"
        advice = _USE_OAUTH if "xoauth2" in offered else "CronCord needs PLAIN, LOGIN or CRAM-MD5"
        return f"{offers} for authentication; {advice}"

    async def _send_envelope(
        self, sender: str, recipients: Sequence[str], *, is_utf8: bool
    ) -> None:
        client = self._client
        if is_utf8 and not client.supports_extension("smtputf8"):
            raise SmtpError(
                f"{self._smtp.host} does not offer SMTPUTF8; use email addresses that have only "
                "ASCII characters before the @",
                code=SMTPStatus.mailbox_name_invalid,
            )
        options = ["SMTPUTF8"] if is_utf8 else []
        if client.supports_extension("8bitmime"):
            options.append("BODY=8BITMIME")
        await self._step("MAIL FROM", client.mail(sender, options=options, encoding="utf-8"))
        for recipient in recipients:
            await self._step("RCPT TO", self._add_recipient(recipient))

    async def _add_recipient(self, recipient: str) -> None:
        try:
            await self._client.rcpt(recipient, encoding="utf-8")
        except aiosmtplib.SMTPRecipientRefused as error:
            if error.code == SMTPStatus.domain_unavailable:
                raise  # 421 ends the session; it is not about this recipient
            self.rejected[recipient] = Rejection(
                error.code, _response_text(error.code, error.message)
            )

    async def _send_data(self, content: bytes, on_sent: Callable[[], None]) -> None:
        """Do not use the library's `data`: its errors do not say whether the content was sent."""
        await self._step("DATA", self._start_data(content))
        self.is_sent = True
        on_sent()
        await self._step("the confirmation", self._read_confirmation(), CONFIRMATION_SECONDS)

    async def _start_data(self, content: bytes) -> None:
        response = await self._client.execute_command(b"DATA")
        if response.code != SMTPStatus.start_input:
            raise aiosmtplib.SMTPDataError(response.code, response.message)
        self._protocol.write(re.sub(rb"(?m)^\.", b"..", content) + b".\r\n")

    async def _read_confirmation(self) -> None:
        response = await self._protocol.read_response()
        if not 200 <= response.code < 300:
            raise aiosmtplib.SMTPDataError(response.code, response.message)

    @property
    def _protocol(self) -> aiosmtplib.protocol.SMTPProtocol:
        if self._client.protocol is None:
            raise aiosmtplib.SMTPServerDisconnected("Connection lost")
        return self._client.protocol

    async def _step(self, name: str, work: Awaitable[T], seconds: float | None = None) -> T:
        """Run one step with a timeout, and turn its failure into an SmtpError."""
        host, seconds = self._smtp.host, seconds or STEP_SECONDS
        awaited = f"the response to {name}" if name.isupper() else name
        try:
            async with asyncio.timeout(seconds):
                return await work
        except TimeoutError as error:
            text = f"timed out after {seconds:.0f} s while waiting for {awaited} from {host}"
            raise SmtpError(text) from error
        except aiosmtplib.SMTPResponseException as error:
            raise self._response_error(error.code, error.message) from None
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            cause = error.__cause__ if isinstance(error, aiosmtplib.SMTPConnectError) else error
            if isinstance(cause, ssl.SSLError):
                text = tls_error_text(host, cause)
            elif isinstance(cause, aiosmtplib.SMTPServerDisconnected):
                text = f"{host} closed the connection before {awaited}"
            else:
                reason = os_error_text(cause if isinstance(cause, OSError) else error)
                text = f"cannot send to {host}, port {self._smtp.port}: {reason}"
            raise SmtpError(text) from cause

    def _response_error(self, code: int, message: str) -> SmtpError:
        host = self._smtp.host
        if code < 0:
            return SmtpError(f"{host} did not respond with SMTP on port {self._smtp.port}")
        masked = message.replace(self._secret, "***") if self._secret else message
        text = f"{host} responded with {_response_text(code, masked)}"
        if not self._smtp.oauth and _PASSWORDS_DISABLED.search(message):
            text += f"; the server has disabled passwords, so {_USE_OAUTH}"
        return SmtpError(text, code=code)


def encoded(message: EmailMessage, *, is_utf8: bool) -> bytes:
    return message.as_bytes(policy=SMTP.clone(utf8=is_utf8, refold_source="none"))


def _response_text(code: int, message: str) -> str:
    """Return a server's response as one short line of valid Unicode."""
    text = message.encode(errors="replace").decode()
    return f"{code} {' '.join(text.split())}"[:_SHOWN_CHARACTERS]
