"""Ping URLs of external jobs, compatible with the pinging API of Healthchecks."""

from dataclasses import replace
from typing import TypeVar

from croncord.operations import Input, Operation


class Ping(Input, frozen=True, kw_only=True):
    job_id: str
    key: str
    rid: str = ""
    """An ID that the client chooses for the run, such as a UUID."""


class EventPing(Ping, frozen=True, kw_only=True):
    event: str


P = TypeVar("P", bound=Ping)


def _post_and_get(
    path: str, kind: type[P], summary: str
) -> tuple[Operation[P, bytes], Operation[P, bytes]]:
    get = Operation(
        f"GET {path}", kind, bytes, summary, role=None, media=("text/plain",), is_lenient=True
    )
    post = replace(
        get,
        route=f"POST {path}",
        summary=f"{summary}. The request body, of any type, becomes the run's log",
        body_schema=bytes,
    )
    return post, get


POST_PING, GET_PING = _post_and_get(
    "/api/v1/ping/{job_id}/{key}",
    Ping,
    "Report a successful run of an external job to its ping URL",
)
POST_EVENT, GET_EVENT = _post_and_get(
    "/api/v1/ping/{job_id}/{key}/{event}",
    EventPing,
    "Report an event of an external job's run to its ping URL. `event` is `start`, `log`, "
    "`success`, `fail`, `failure` or an exit code",
)
