"""Derives the problems of certificates, API tokens and channels that expire. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Final

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import Token
from croncord.domain.expiry import (
    AUTOMATIC,
    CA,
    CERTIFICATE,
    OPSGENIE,
    OPSGENIE_SUCCESSORS,
    SHORT_LIFETIME,
    TOKEN,
    WORKER_CA,
    Expiry,
)
from croncord.domain.health import named
from croncord.domain.notifications.model import ClusterProblem
from croncord.state.state import ClusterState
from croncord.text.format import plural

_USE_PERIOD: Final = timedelta(days=35)
"""Covers a token that is used once a month."""
_EXPIRED_TOKEN_LISTED: Final = timedelta(days=7)
_NEXT_STEPS: Final[Mapping[str, tuple[str, str]]] = {
    CERTIFICATE: (
        (
            "A node with an expired certificate accepts no connections and cannot start. Renew the "
            "certificates on the host that has the CA key, and replace each node's tls_cert and tls_key."
        ),
        "croncord cluster init-tls --dir DIR --renew",
    ),
    AUTOMATIC: (
        (
            "The automatic renewal keeps failing, for example because the disk is full. The node's log "
            "has the cause. It tries again every hour, and on SIGHUP."
        ),
        "journalctl -u croncord --grep 'TLS certificate'",
    ),
    CA: (
        (
            "With an expired CA, nodes and clients cannot connect, and members cannot start. Replace "
            "it; see /docs/secure/tls#replacing-the-ca in the manual."
        ),
        "croncord cluster init-tls --dir new-ca --name NODE --host HOST",
    ),
    WORKER_CA: (
        (
            "With an expired copy, a worker cannot connect. Copy DATA_DIR/ca.pem from a member to the "
            "worker's tls_ca file or, without that setting, to its DATA_DIR/cluster-ca.pem."
        ),
        "",
    ),
    TOKEN: (
        (
            "An expired token is rejected, and so are the webhook and ping URLs that it created. "
            "As an admin, give its program a new token, replace those URLs, and revoke the old token."
        ),
        "croncord token list",
    ),
    OPSGENIE: (
        f"Opsgenie accepts no alerts after its shutdown. Move to {OPSGENIE_SUCCESSORS}.",
        "croncord notification channels",
    ),
}


def tokens_in_use(
    state: ClusterState, policy: SecurityPolicy, now: datetime
) -> Iterator[tuple[str, Expiry]]:
    """Yield the ID and the expiry of each token that is still used shortly before its end.

    A token is in use if it, or a webhook or ping URL that it created, was used in the last quarter
    of its lifetime and in its last 35 days. It counts as replaced when a newer token that was
    created with the same name has taken over its requests. The requests of a user's token do
    not count, because that user renews it without an admin.
    """
    used = [it for it in state.tokens.values() if it.last_used_on]
    ending = [(it, expiry) for it in used if (expiry := _near_expiry(it, policy, now))]
    if not ending:
        return
    newest = {_base_name(it): it for it in sorted(used, key=lambda it: it.created_at)}
    url_uses = _last_url_uses(state)
    for token, expiry in ending:
        since = expiry.ends_at - min(expiry.lifetime / 4, _USE_PERIOD)
        other = newest[_base_name(token)]
        is_replaced = other is not token and token.last_used_on <= _day(other.created_at)
        has_requests = token.last_used_on >= _day(since) and not (is_replaced or token.user)
        if has_requests or url_uses.get(f"token:{token.name}", since) > since:
            yield token.id, expiry


def _near_expiry(token: Token, policy: SecurityPolicy, now: datetime) -> Expiry | None:
    ends_at = policy.expiry_of(token)
    if ends_at is None or not -_EXPIRED_TOKEN_LISTED <= ends_at - now <= _USE_PERIOD:
        return None
    rotated_at = None if ends_at == token.expires_at else token.rotated_at
    expiry = Expiry(TOKEN, rotated_at or token.created_at, ends_at)
    return expiry if expiry.lifetime > SHORT_LIFETIME and _is_almost_due(expiry, now) else None


def _base_name(token: Token) -> str:
    """Return the name without the number that a token gets if its name is taken."""
    return re.sub(r" \(\d+\)$", "", token.name)


def _last_url_uses(state: ClusterState) -> dict[str, datetime]:
    """Return the last use of each account's webhook and ping URLs, which expire with it."""
    found: dict[str, datetime] = {}
    for urls in state.addresses.values():
        for it in urls:
            if it.used_at and it.used_at >= found.get(it.created_by, it.used_at):
                found[it.created_by] = it.used_at
    return found


def _is_almost_due(expiry: Expiry, now: datetime) -> bool:
    """Whether it belongs in the message about another expiry of its day."""
    return expiry.is_due(now + expiry.warning_period / 10)


def expiry_problems(found: Iterable[tuple[str, Expiry]], now: datetime) -> Iterator[ClusterProblem]:
    """Yield one problem for the nodes, token IDs or channels whose expiries are on the same day."""
    groups: defaultdict[tuple[str, str], dict[str, Expiry]] = defaultdict(dict)
    for subject, it in found:
        if it.what in _NEXT_STEPS and _is_almost_due(it, now):
            groups[it.what, _day(it.ends_at)][subject] = it
    for (what, day), group in groups.items():
        due = [it for it in group.values() if it.is_due(now)]
        if due and not (what == WORKER_CA and (CA, day) in groups):
            first = min(due, key=lambda it: (it.ends_at, it.starts_at))
            yield _problem(f"{what}/{day}", sorted(group), first, now)


def is_lapsed_token(key: str, now: datetime) -> bool:
    """Whether the problem is about tokens, and has reached the day on which it is dropped."""
    what, _, day = key.partition("/")
    return what == TOKEN and day <= _day(now - _EXPIRED_TOKEN_LISTED)


def stored_expiry(problem: ClusterProblem) -> Expiry | None:
    """Return the expiry that a problem was derived from."""
    return problem.validity and Expiry(problem.key.rpartition("/")[0], *problem.validity)


def _problem(key: str, subjects: list[str], first: Expiry, now: datetime) -> ClusterProblem:
    """On the last day of a certificate or CA, the problem is critical, so `doctor` fails."""
    is_plural = len(subjects) > 1 and first.what not in (CA, WORKER_CA)
    stage = first.stage(now)
    verb = "expire" if is_plural else "expires"
    if stage == 0:
        verb = "expired"
    elif stage:
        verb += f" within {plural(stage, 'day')},"
    when = "%Y-%m-%d" if first.what == OPSGENIE else "%Y-%m-%d at %H:%M UTC"
    detail, advice = _NEXT_STEPS[first.what]
    return ClusterProblem(
        key=key,
        name=_name(first.what, subjects),
        summary=f"{verb} on {first.ends_at.astimezone(UTC):{when}}",
        detail=detail,
        advice=advice,
        stage="first" if stage is None else str(stage),
        is_critical=first.what != TOKEN and first.ends_at - now <= timedelta(days=1),
        subjects=tuple(subjects),
        validity=(first.starts_at, first.ends_at),
    )


def _name(what: str, subjects: list[str]) -> str:
    if what == TOKEN:  # only admins may know the names
        return f"{plural(len(subjects), 'API token')} in use"
    if what == OPSGENIE:
        return f"the Opsgenie channel{'s' if len(subjects) > 1 else ''} {named(subjects)}"
    if what in (CA, WORKER_CA):
        return f"the CA certificate on {named(subjects)}"
    return f"the TLS certificate{'s' if len(subjects) > 1 else ''} of {named(subjects)}"


def _day(instant: datetime) -> str:
    return instant.astimezone(UTC).date().isoformat()
