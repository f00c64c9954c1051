"""Handing mail to an SMTP server (RFC 5321), by the standard library's client in threads of its own.

Threads of its own, because a server that answers drop by drop may hold one for long, and the event
loop's are for others.
"""

import asyncio
import base64
import smtplib
import ssl
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from email.header import Header
from email.message import EmailMessage
from email.policy import default
from email.utils import format_datetime
from typing import Final

import idna

from croncord.ansi import readable
from croncord.domain.notification import Delivery, Smtp
from croncord.domain.notification_text import headline, link_to, text
from croncord.notify.webhook import DeliveryError, Receipt
from croncord.outgoing import mail_address_error

STEP_SECONDS: Final = 15.0
TOTAL_SECONDS: Final = 60.0
_THREADS: Final = 2
_SHOWN_CHARACTERS: Final = 200


class Mailer:
    """Sends mail."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="mail")

    async def send(
        self,
        smtp: Smtp,
        password: str,
        message: EmailMessage,
        receivers: Sequence[str],
        *,
        others_have_it: bool,
    ) -> Receipt:
        """Hand it over. Raises DeliveryError, also when some receivers may take it later."""
        work = asyncio.get_running_loop().run_in_executor(
            self._threads, _hand_over, smtp, password, message, receivers
        )
        try:
            async with asyncio.timeout(TOTAL_SECONDS):
                refused = await work
        except TimeoutError:
            raise DeliveryError(f"{smtp.host} did not respond in time", reached=False) from None
        except smtplib.SMTPResponseException as error:
            is_busy = 400 <= error.smtp_code < 500
            words = _answer(error.smtp_code, error.smtp_error)
            raise DeliveryError(
                f"{smtp.host} responded with {words}", reached=not is_busy
            ) from None
        except ssl.SSLCertVerificationError:
            message_ = f"the certificate of {smtp.host} is not trusted by this node"
            raise DeliveryError(message_, reached=False) from None
        except (smtplib.SMTPException, OSError, ValueError) as error:
            words = str(error)[:_SHOWN_CHARACTERS] or type(error).__name__
            raise DeliveryError(f"{smtp.host}: {words}", reached=False) from None
        if len(refused) == len(receivers) and not others_have_it:
            # Nobody has it yet, and the fault may be ours: all of them are tried again.
            raise DeliveryError(f"{smtp.host} rejected {_refusals(refused)}", reached=True)
        for_good = {to: said for to, said in refused.items() if said[0] >= 500}
        later = {to: said for to, said in refused.items() if to not in for_good}
        told = f"rejected for {_refusals(for_good)}" if for_good else ""
        if later:
            raise DeliveryError(
                f"{smtp.host} rejected {_refusals(later)}",
                reached=True,
                left=tuple(later),
                refused=told,
            )
        return Receipt(f"{smtp.host} accepted the message", told)

    def close(self) -> None:
        """Let go of the threads; what is under way there is not waited for."""
        self._threads.shutdown(wait=False, cancel_futures=True)


def compose(
    delivery: Delivery, *, sender: str, to: Sequence[str], cluster_id: str, url: str
) -> EmailMessage:
    """Return the mail of a delivery. The same delivery has the same Message-ID when it is repeated."""
    notice = delivery.notice
    for address in (sender, *to):
        if problem := mail_address_error(address):
            raise DeliveryError(f"the email address {address} {problem}", reached=False)
    message = EmailMessage(default.clone(refold_source="none"))
    _set_subject(message, readable(f"CronCord: {headline(notice)}")[:200])
    message["From"] = _on_the_wire(sender)
    message["To"] = ", ".join(map(_on_the_wire, to))
    message["Date"] = format_datetime(notice.at)
    message["Message-ID"] = f"<{delivery.id}@{cluster_id or 'cluster'}.croncord.invalid>"
    message["Auto-Submitted"] = "auto-generated"
    message["X-CronCord-Event"] = notice.kind
    message.set_content(text(notice, link_to(url, notice)) + "\n")
    return message


def _set_subject(message: EmailMessage, subject: str) -> None:
    """Store the subject already encoded and folded.

    The library decodes `=?...?=` in an assigned value, so a job's name could contain a line break,
    and some Python versions then write a new header.
    """
    charset = "us-ascii" if subject.isascii() and "=?" not in subject else "utf-8"
    encoded = Header(subject, charset, header_name="Subject").encode(maxlinelen=76)
    message.set_raw("Subject", encoded)


_Refusals = Mapping[str, tuple[int, bytes]]
"""Receivers that a server did not accept, with its code and words for each."""


def _refusals(refused: _Refusals) -> str:
    return ", ".join(f"{to}: {_answer(*refused[to])}" for to in sorted(refused))


def _answer(code: int, said: bytes | str) -> str:
    words = said.decode(errors="replace") if isinstance(said, bytes) else said
    return f"{code} {' '.join(words.split())}"[:_SHOWN_CHARACTERS]


def _hand_over(
    smtp: Smtp, password: str, message: EmailMessage, receivers: Sequence[str]
) -> _Refusals:
    """Return who was refused. The library greets with the machine's full name, or its address."""
    context = ssl.create_default_context()
    client: smtplib.SMTP
    if smtp.security == "tls":
        client = smtplib.SMTP_SSL(smtp.host, smtp.port, timeout=STEP_SECONDS, context=context)
    else:
        client = smtplib.SMTP(smtp.host, smtp.port, timeout=STEP_SECONDS)
    with client:
        if smtp.security == "starttls":
            client.starttls(context=context)
        if smtp.username:
            _sign_in(client, smtp.username, password)
        names = {_on_the_wire(to): to for to in receivers}
        try:
            refused = client.send_message(message, to_addrs=[*names])
        except smtplib.SMTPRecipientsRefused as error:
            refused = error.recipients
        return {names[to]: said for to, said in refused.items()}


def _on_the_wire(address: str) -> str:
    """Return a mail address with its domain in ASCII (RFC 5891), which every server takes."""
    name, _, domain = address.rpartition("@")
    if domain.isascii():
        return address
    try:
        return f"{name}@{idna.encode(domain, uts46=True).decode()}"
    except idna.IDNAError:
        return address


def _sign_in(client: smtplib.SMTP, username: str, password: str) -> None:
    """Sign in; the library itself knows ASCII only, where RFC 4616 says UTF-8."""
    if f"{username}{password}".isascii():
        client.login(username, password)
        return
    client.ehlo_or_helo_if_needed()
    secret = base64.b64encode(f"\0{username}\0{password}".encode()).decode()
    code, said = client.docmd("AUTH", f"PLAIN {secret}")
    if code != 235:
        raise smtplib.SMTPAuthenticationError(code, said)
