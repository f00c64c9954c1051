"""Conversion of error responses (RFC 9457 problem details) to exceptions."""

from typing import Any

import msgspec

from croncord import errors
from croncord.errors import CronCordError, FieldError, Invalid

_NO_ENDPOINT = "no page or endpoint exists at this URL"
_BY_STATUS: dict[int, type[CronCordError]] = {
    400: errors.Malformed,
    401: errors.Unauthenticated,
    403: errors.Forbidden,
    404: errors.NotFound,
    409: errors.Conflict,
    412: errors.VersionChanged,
    413: errors.TooLarge,
    502: errors.OutcomeUnknown,
    503: errors.NotReady,
    504: errors.OutcomeUnknown,
}


def error_of(status: int, body: bytes, url: str, route: str = "this request") -> CronCordError:
    problem = _problem(body)
    if problem is None:
        return _foreign(status, url)
    detail = str(problem.get("detail") or problem.get("title") or f"status {status}")
    hint = str(problem.get("hint") or "")
    if status == errors.Invalid.status:
        return Invalid(_listed_fields(problem) or [FieldError("request", detail)], hint=hint)
    if status == errors.NoLeader.status and problem.get("title") == errors.NoLeader.title:
        return errors.NoLeader(detail, hint=hint)
    if status == errors.Unauthenticated.status:
        hint = hint or "Pass an API token with --token, CRONCORD_TOKEN or CRONCORD_TOKEN_FILE."
    if status == 405 or detail == _NO_ENDPOINT:
        return errors.Unsupported(
            f"{url} does not support {route}",
            hint="The node runs an older release. Upgrade it, or use the URL of a newer node.",
        )
    return _BY_STATUS.get(status, CronCordError)(detail, hint=hint)


def is_problem(body: bytes) -> bool:
    """Return whether the body has the format of a node's error response."""
    return _problem(body) is not None


def _problem(body: bytes) -> dict[str, Any] | None:
    try:
        value = msgspec.json.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    return value if isinstance(value, dict) and "title" in value else None


def _listed_fields(problem: dict[str, Any]) -> list[FieldError]:
    """Return the invalid fields of a response, ignoring whatever is malformed."""
    listed = problem.get("errors")
    if not isinstance(listed, list):
        return []
    return [
        FieldError(str(it.get("field", "")), str(it.get("message", "")))
        for it in listed
        if isinstance(it, dict)
    ]


def _foreign(status: int, url: str) -> CronCordError:
    """Return the error for a response that did not come from a CronCord node."""
    if status in _BY_STATUS:
        return _BY_STATUS[status](
            f"{url} responded with status {status} and no error details",
            hint="Check whether a proxy or load balancer in front of the node sent this response.",
        )
    return errors.ConfigError(
        f"{url} responded with status {status} and does not appear to be a CronCord node",
        hint="Check --url: another program may be listening on that port.",
    )
