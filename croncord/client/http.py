"""The HTTP transport of the CLI and the Python client, with failover and retries.

It tries the next node after a connection failure or a node's 503: then nothing was done. A
request whose response was lost is retried only if it is idempotent. The idempotency key that
every change carries is not enough for that: nodes ignore it for some operations, and a node
checks a request against the current state before it looks up the key.
"""

import asyncio
import os
import re
import ssl
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from yarl import URL

from croncord.client.connection import Connection, is_this_machine
from croncord.client.exchange import ResponseLost
from croncord.client.problem import error_of, is_problem
from croncord.client.sending import NotSent, send
from croncord.client.typed import I, Listing, Reply, T, body_for, path_for, query_for
from croncord.client.wire import Answer, Request
from croncord.domain.fields import field_types
from croncord.errors import CronCordError, NotFound, NotReady, OutcomeUnknown, Unreachable
from croncord.net.proxies import ProxyError, bypass_hint, proxy_refusal
from croncord.operations import Operation
from croncord.text.os_errors import os_error_text
from croncord.tls import EXPIRED_CODE, EXPIRED_HINT, UNTRUSTED_CODES

ANSWER_SECONDS = 30
PATIENCE_SECONDS = 10.0
"""How long 503 responses are retried: enough for several elections."""
_PAUSE_SECONDS = 0.25
_ANY_ENDPOINT = "/api/v1/nodes"
_PAGE = 1000
"""The largest page that a node accepts."""
_CHECK_BEFORE_RETRY = "Check whether the change was applied before you retry."
_HELP_LINK = re.compile(r'<(/[\w/#%.~-]+)>; rel="help"')
_CHECK_PROXY = (
    "The CLI uses the proxy variables of your shell. List them with `env | grep -i _proxy`."
)


class _Failure(NamedTuple):
    """The failure of one request to one node."""

    error: CronCordError
    may_be_applied: bool = False
    is_temporary: bool = False
    """Whether the same node may succeed after an election."""


class Transport:
    """An API client that uses any responding node. Each request has its own connection.

    Every method raises the CronCordError in the response, Unreachable if no node accepts a
    connection, or OutcomeUnknown if the response to a change was lost.
    """

    def __init__(
        self, connection: Connection, *, patience_seconds: float = PATIENCE_SECONDS
    ) -> None:
        self._connection = connection
        self._urls = list(connection.urls)
        self._patience_seconds = patience_seconds
        self._was_stale = False
        self.stale: tuple[str, str] | None = None
        """The node and the age in seconds, if a response was a stale read."""

    async def call(
        self,
        operation: Operation[I, T],
        given: I,
        *,
        body: Any = None,
        form: Mapping[str, str | Path] | None = None,
        if_match: int | None = None,
        is_idempotent: bool = False,
        retry_unreachable_seconds: float = 0,
    ) -> Reply[T]:
        """Call an operation. `body` or `form` is for an operation whose input has no `body`.

        `is_idempotent` says that this request is safe to repeat although the operation is not.
        """
        is_replacement = operation.method in ("GET", "PUT", "PATCH")
        request = replace(
            _request(operation, given, body),
            form=form,
            if_match=if_match,
            repeatable=is_replacement or operation.is_idempotent or is_idempotent,
        )
        if form is None and hasattr(operation.body, "idempotency_key"):
            # A node recognizes the key in such a body.
            fields = {"idempotency_key": _new_key()} | (request.body or {})
            request = replace(request, body=fields, repeatable=True)
        answer = await self._call(_with_new_key(request), retry_unreachable_seconds)
        return Reply(answer.body if operation.output is bytes else answer.json(), operation.output)

    async def call_pages(
        self, operation: Operation[I, T], given: I, *, at_most: int | None = None
    ) -> AsyncIterator[Reply[T]]:
        """Yield the pages of a list, up to `at_most` items in total."""
        request = _request(operation, given)
        count = 0
        cursor = ""
        while at_most is None or count < at_most:
            limit = _PAGE if at_most is None else min(_PAGE, at_most - count)
            query = {**request.query, "limit": limit, "cursor": cursor}
            page = (await self._call(replace(request, query=query, repeatable=True))).json()
            yield Reply(page, operation.output)
            count += len(page["items"])
            cursor = page.get("next_cursor") or ""
            if not cursor:
                return

    async def call_all(
        self, operation: Operation[I, Listing[T]], given: I, *, at_most: int | None = None
    ) -> Reply[list[T]]:
        """Return the items of all pages of a list, or the first `at_most`."""
        pages = self.call_pages(operation, given, at_most=at_most)
        items = [item async for page in pages for item in page.json["items"]]
        output: Any = operation.output
        return Reply(items, field_types(output)["items"])

    @asynccontextmanager
    async def stream(
        self,
        operation: Operation[I, Any],
        given: I,
        *,
        quiet_seconds: float,
        headers: Mapping[str, str] | None = None,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Stream a response body from the first node that responds with 200.

        Also raises Unreachable if the connection is lost during reading, or is idle for
        `quiet_seconds`.
        """
        request = _request(operation, given)
        failures: list[CronCordError] = []
        for url in tuple(self._urls):
            is_open = False
            try:
                async with send(
                    self._connection, url, request, quiet_seconds=quiet_seconds, headers=headers
                ) as response:
                    if is_open := response.status == 200:
                        self._prefer(url)
                        yield response.pieces
                        return
                    answer = Answer(url, response.status, response.headers, await response.read())
            except NotSent as e:
                failures.append(self._unreachable(url, e.cause))
            except ResponseLost as e:
                if is_open:
                    raise Unreachable(f"the connection to {url.origin()} was lost: {e}") from e
                failures.append(self._unreachable(url, e))
            else:
                problem = self._error_of(request, answer)
                if answer.status != NotReady.status and not isinstance(problem, Unreachable):
                    raise problem
                failures.append(problem)
        raise _summary(failures)

    async def reaches_node(self) -> bool:
        """Whether the first URL is that of a node. It gets no token. Raises Unreachable."""
        url = self._urls[0]
        anonymous = Transport(replace(self._connection, token="", local_token=""))
        request = Request(method="GET", path=_ANY_ENDPOINT, query={})
        deadline = time.monotonic() + self._patience_seconds
        while True:
            try:
                answer = await anonymous._once(url, request)
            except NotSent as e:
                raise self._unreachable(url, e.cause) from e
            except ResponseLost as e:
                raise self._unreachable(url, e) from e
            if "Croncord-Node" in answer.headers:
                return True
            # A proxy responds like this while its node restarts.
            if answer.status not in (502, 503, 504):
                return False
            if time.monotonic() + _PAUSE_SECONDS > deadline:
                raise self._error_of(request, answer)
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _call(self, request: Request, retry_unreachable_seconds: float = 0) -> Answer:
        begun = time.monotonic()
        may_be_applied = False
        while True:
            failures: list[CronCordError] = []
            retry_window = retry_unreachable_seconds
            for url in tuple(self._urls):
                result = await self._attempt(url, request, is_polling=retry_unreachable_seconds > 0)
                if isinstance(result, Answer):
                    return result
                may_be_applied |= result.may_be_applied and request.method != "GET"
                if result.is_temporary:
                    retry_window = max(retry_window, self._patience_seconds)
                elif not isinstance(result.error, Unreachable):
                    raise _unconfirmed(result.error) if may_be_applied else result.error
                if not may_be_applied:
                    request = _with_new_key(request)  # the old key would replay a stored refusal
                failures.append(result.error)
            if time.monotonic() - begun + _PAUSE_SECONDS > retry_window:
                raise _unconfirmed(_summary(failures)) if may_be_applied else _summary(failures)
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _attempt(self, url: URL, request: Request, *, is_polling: bool) -> Answer | _Failure:
        try:
            answer = await self._once(url, request)
        except ResponseLost:
            lost: CronCordError
            if request.repeatable:
                lost = Unreachable(f"{url}: the connection was lost")
            else:
                lost = _unknown(url)
            return _Failure(lost, may_be_applied=True, is_temporary=request.repeatable)
        except NotSent as e:
            return _Failure(self._unreachable(url, e.cause))
        if answer.status < 300:
            self._prefer(url)
            self._remember_staleness(answer)
            return answer
        error = self._error_of(request, answer)
        # A proxy may respond with a server error after it has forwarded the request.
        may_be_forwarded = answer.status >= 500 and not is_problem(answer.body)
        if isinstance(error, Unreachable):
            return _Failure(error, may_be_applied=may_be_forwarded)
        if isinstance(error, OutcomeUnknown) or (may_be_forwarded and isinstance(error, NotReady)):
            return _Failure(error, may_be_applied=True, is_temporary=request.repeatable)
        is_behind = is_polling and answer.is_stale and isinstance(error, NotFound)
        return _Failure(error, is_temporary=is_behind or answer.status == NotReady.status)

    async def _once(self, url: URL, request: Request) -> Answer:
        seconds = ANSWER_SECONDS + request.wait_seconds
        async with send(self._connection, url, request, quiet_seconds=seconds) as response:
            return Answer(url, response.status, response.headers, await response.read())

    def _error_of(self, request: Request, answer: Answer) -> CronCordError:
        """Return the error of a response. Without TLS, a proxy may have sent it instead of the node."""
        url = answer.url
        status = answer.status
        body = answer.body
        proxy = self._connection.proxy_for(url) if url.scheme == "http" else None
        if not proxy or not (status in (401, 403) or status >= 500) or is_problem(body):
            error = error_of(status, body, str(url), f"{request.method} {request.path}")
            if link := _HELP_LINK.fullmatch(answer.headers.get("Link", "")):
                error.manual_url = f"{url.origin()}{link[1]}"
            return error
        message = proxy_refusal(proxy, url, status)
        if status < 500 or request.repeatable or request.method == "GET":
            return Unreachable(message, hint=_CHECK_PROXY)
        return OutcomeUnknown(message, hint=_CHECK_BEFORE_RETRY)

    def _unreachable(self, url: URL, error: Exception) -> Unreachable:
        if isinstance(error, ProxyError):
            return Unreachable(str(error), hint=_CHECK_PROXY)
        if isinstance(error, ssl.SSLCertVerificationError):
            return _untrusted(url, error)
        message = f"{url}: {os_error_text(error)}"
        if isinstance(error, ssl.SSLError):
            hint = "If the node does not use HTTPS, use http:// in the URL."
            return Unreachable(message, hint=hint)
        if proxy := self._connection.proxy_for(url):
            return Unreachable(f"{message} through {proxy}; {bypass_hint(url)}", hint=_CHECK_PROXY)
        return Unreachable(message)

    @property
    def urls(self) -> tuple[URL, ...]:
        """The nodes in the order in which the next request tries them."""
        return tuple(self._urls)

    @property
    def is_local_node(self) -> bool:
        """Whether the node that responded last is on this host."""
        return is_this_machine(self._urls[0])

    def _prefer(self, url: URL) -> None:
        self._urls.remove(url)
        self._urls.insert(0, url)

    def avoid_stale_node(self) -> None:
        """Try the other nodes first if the last response was stale: its node may be partitioned."""
        if self._was_stale:
            self._urls.append(self._urls.pop(0))

    def _remember_staleness(self, answer: Answer) -> None:
        self._was_stale = answer.is_stale
        age = answer.headers.get("Croncord-Stale")
        if age is not None:
            self.stale = (answer.headers.get("Croncord-Node", str(answer.url)), age)


def _request(operation: Operation[I, Any], given: I, body: Any = None) -> Request:
    return Request(
        method=operation.method,
        path=path_for(operation, given),
        query=query_for(operation, given),
        body=body_for(getattr(given, "body", body)),
        wait_seconds=getattr(given, "wait", operation.work_seconds),
    )


def _new_key() -> str:
    return os.urandom(16).hex()


def _with_new_key(request: Request) -> Request:
    return request if request.method == "GET" else replace(request, idempotency_key=_new_key())


def _untrusted(url: URL, error: Exception) -> Unreachable:
    code = getattr(error, "verify_code", 0)
    cause = getattr(error, "verify_message", "") or str(error)
    if code == EXPIRED_CODE:
        message = f"{url}: the node's certificate or the CA certificate has expired"
        return Unreachable(message, hint=EXPIRED_HINT)
    if code in UNTRUSTED_CODES:
        return Unreachable(
            f"{url}: the node's certificate is not signed by a trusted certificate authority (CA): "
            f"{cause}",
            hint="Pass the cluster's CA certificate with --ca FILE or CRONCORD_CA_FILE. It is the ca.pem from "
            "`croncord cluster init-tls`. Each node also has a copy in its data directory.",
        )
    hint = "Use a host name or IP address listed in the certificate, or renew the certificate with `croncord cluster init-tls`."
    return Unreachable(f"{url}: the node's certificate is not valid: {cause}", hint=hint)


def _unknown(url: URL) -> OutcomeUnknown:
    return OutcomeUnknown(
        f"{url} closed the connection before responding; the change may or may not have been applied",
        hint=_CHECK_BEFORE_RETRY,
    )


def _unconfirmed(last: CronCordError) -> OutcomeUnknown:
    """Return the error after a lost response. The first request may be why its retry was refused."""
    if isinstance(last, OutcomeUnknown):
        return last
    return OutcomeUnknown(
        f"the change may or may not have been applied: it was not confirmed, and retrying failed: {last.message}",
        hint=_CHECK_BEFORE_RETRY,
    )


def _summary(failures: list[CronCordError]) -> CronCordError:
    answered = [f for f in failures if not isinstance(f, Unreachable)]
    if answered:
        return answered[-1]
    hints = [f.hint for f in failures if f.hint]
    general_hint = (
        "Is `croncord serve` running? "
        "Run this command as the same user as the node, or specify a node with --url."
    )
    causes = "; ".join(f.message for f in failures)
    return Unreachable(f"cannot reach any node: {causes}", hint=hints[0] if hints else general_hint)
