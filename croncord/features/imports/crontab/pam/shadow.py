"""Account and password expiry as pam_unix determines it from /etc/shadow."""

import re
from datetime import date, timedelta

_EPOCH = date(1970, 1, 1)
_DAYS = re.compile(r"\d{1,10}", re.ASCII)
_FIELDS = 9


def expiry_of(user: str, shadow: str, today: date, *, checks_password: bool) -> str:
    """Return what has expired, or an empty string. A locked password does not stop cron."""
    entries = (line.split(":") for line in shadow.split("\n"))
    fields = next((it for it in entries if it[0] == user and len(it) == _FIELDS), None)
    if fields is None:
        return ""
    changed, _, max_age, _, _, expires = (
        int(field) if _DAYS.fullmatch(field) else None for field in fields[2:8]
    )
    now = (today - _EPOCH).days
    if expires is not None and expires <= now:
        return f"the account {user} expired on {_EPOCH + timedelta(expires)}"
    if not checks_password or changed is None:
        return ""
    if changed == 0 or (max_age is not None and changed + max_age < now):
        return f"the password of {user} has expired"
    return ""
