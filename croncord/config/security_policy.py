"""The node settings that limit callers, credentials and notification targets."""

import ipaddress
import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.auth.credentials import Token

WEBHOOK_RATE_LIMIT: Final = 600
PING_RATE_LIMIT: Final = 6000
"""Enough for a thousand hosts that share a ping URL and send several pings per run."""
TOKEN_AGE_DAYS_MAX: Final = 36_500
_HOST_NAME: Final = re.compile(r"[\w-]+(\.[\w-]+)*")


@dataclass(frozen=True, kw_only=True)
class SecurityPolicy:
    """Each node enforces its own policy. A zero or an empty list means no limit."""

    webhook_rate_limit: int = WEBHOOK_RATE_LIMIT
    ping_rate_limit: int = PING_RATE_LIMIT
    token_max_age_days: int = 0
    password_sign_in: bool = True
    notify_allowed_hosts: tuple[str, ...] = ()

    def latest_expiry(self, issued_at: datetime) -> datetime | None:
        """Return when a token value that was issued at that time reaches the maximum age."""
        if not self.token_max_age_days:
            return None
        return issued_at + timedelta(days=self.token_max_age_days)

    def expiry_of(self, token: Token) -> datetime | None:
        """Return when the token stops working. Rotation resets its age, but not its `expires_at`."""
        limits = (token.expires_at, self.latest_expiry(token.rotated_at or token.created_at))
        return min(filter(None, limits), default=None)

    def is_expired(self, token: Token, now: datetime) -> bool:
        expiry = self.expiry_of(token)
        return expiry is not None and expiry <= now

    def host_error(self, host: str) -> str:
        """Return why notifications cannot be sent to a host; empty if they can."""
        allowed = self.notify_allowed_hosts
        if not allowed or any(_matches(_normalized(host), _normalized(it)) for it in allowed):
            return ""
        return (
            f"the host {host} is not allowed; add it to the setting notify_allowed_hosts on "
            "every member"
        )


def is_host_pattern(text: str) -> bool:
    """Whether the text is a host name, `*.` followed by a domain, or an IP address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return bool(_HOST_NAME.fullmatch(_normalized(text).removeprefix("*.")))
    return True


def _normalized(host: str) -> str:
    return host.lower().removesuffix(".")


def _matches(host: str, pattern: str) -> bool:
    if pattern.startswith("*."):
        return host.endswith(pattern[1:]) and bool(_HOST_NAME.fullmatch(host))
    return host == pattern
