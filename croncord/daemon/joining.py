"""Client side of the join protocol."""

import asyncio
import logging
import ssl
from collections.abc import Sequence
from typing import Final

import aiohttp
import msgspec
from yarl import URL

from croncord.clock import Clock
from croncord.domain.runs.record import milliseconds
from croncord.errors import ConfigError, CronCordError, StartBlocked, Unreachable
from croncord.net.addresses import DNS_CACHE_SECONDS, HTTP_PORT
from croncord.protocol.join import WORKER_TOKEN_ID, JoinAnswer, JoinRequest
from croncord.raft.invitation import JoinCall
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

PATH: Final = "internal/v1/join"
RETRY_SECONDS: Final = 1.0
CONFLICT_SECONDS: Final = 20.0
"""A wiped host may rejoin before the cluster has marked its old node as down, and a new
`worker_token_file` does not reach all members at once."""
ANSWER_SECONDS: Final = 20.0
PROBE_SECONDS: Final = 5.0
ANSWER_BYTES_MAX: Final = 1024 * 1024
_SERVER_ERRORS = frozenset({500, 502, 503, 504})
_UNAUTHORIZED = 401
_CONFLICT = 409
_TEMPORARY = frozenset({408, _CONFLICT, 429})


class _Refused(Exception):
    """A node rejected the join request; `status` is the HTTP status of its response."""

    def __init__(self, message: str, *, hint: str, status: int) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.status = status

    @property
    def may_end(self) -> bool:
        """Whether a retry may succeed. No release has a dedicated status for clock skew."""
        return self.status in _TEMPORARY or (
            self.status == _UNAUTHORIZED and "clock" in self.message
        )


class Joiner:
    """Sends the join request to each URL in turn until a node accepts or rejects it.

    A wrong worker token is retried for `CONFLICT_SECONDS`, and the node then exits with status 75.
    """

    def __init__(
        self, urls: Sequence[str], request: JoinRequest, *, clock: Clock, token: str, secret: bytes
    ) -> None:
        """Authenticate with the join token or the cluster secret. Raises ConfigError."""
        self._urls = urls
        self._clock = clock
        self._call = JoinCall(request, now_ms=milliseconds(clock.now()), token=token, secret=secret)
        self._last_warnings: dict[str, str] = {}
        self._give_up_at: float | None = None

    async def run(self) -> JoinAnswer:
        """Return the join response, retrying while no node responds or there is no leader.

        Raises ConfigError if the request is rejected, or StartBlocked if a later retry may succeed.
        """
        # The response is encrypted with a key derived from the token or the secret. The certificate
        # cannot be verified yet, because its CA is in the response.
        async with _unverified_session(ANSWER_SECONDS) as session:
            while True:
                for url in self._urls:
                    try:
                        return self._call.read(await self._post(session, url))
                    except _Refused as refusal:
                        self._raise_unless_retried(refusal)
                        self._warn_once(url, f"{url}: {refusal.message}; retrying. {refusal.hint}")
                    except (aiohttp.ClientError, OSError) as error:
                        self._warn_once(url, f"{url} {_describe_error(error)}; retrying")
                    except CronCordError as error:
                        raise ConfigError(f"{url}: {error.message}", hint=error.hint) from None
                await self._clock.sleep(RETRY_SECONDS)

    def _raise_unless_retried(self, refusal: _Refused) -> None:
        if refusal.status in _SERVER_ERRORS:
            return
        may_differ = refusal.status == _UNAUTHORIZED and self._call.token_id == WORKER_TOKEN_ID
        if refusal.status == _CONFLICT or may_differ:
            now = self._clock.monotonic()
            self._give_up_at = self._give_up_at or now + CONFLICT_SECONDS
            if now < self._give_up_at:
                return
        kind = StartBlocked if refusal.may_end or may_differ else ConfigError
        raise kind(
            f"the cluster rejected this node's join request: {refusal.message}", hint=refusal.hint
        ) from None

    async def _post(self, session: aiohttp.ClientSession, url: str) -> bytes:
        async with session.post(
            URL(url) / PATH, data=self._call.body, allow_redirects=False
        ) as response:
            body = await _read(response)
            if response.status == 200:
                return body
            message, hint = _problem(body, response.status)
            raise _Refused(message, hint=hint, status=response.status)

    def _warn_once(self, url: str, message: str) -> None:
        if message != self._last_warnings.get(url):
            self._last_warnings[url] = message
            log.warning("%s", message.rstrip())


def _unverified_session(seconds: float) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=False, ttl_dns_cache=DNS_CACHE_SECONDS),
        timeout=aiohttp.ClientTimeout(total=seconds),
        trust_env=False,
    )


class _ClusterId(msgspec.Struct):
    cluster_id: str
    jobs: list[str] | None = None


async def _read(response: aiohttp.ClientResponse) -> bytes:
    """Return the body, up to the limit, in however many pieces it arrives."""
    try:
        return await response.content.readexactly(ANSWER_BYTES_MAX)
    except asyncio.IncompleteReadError as short:
        return short.partial


async def cluster_id_at(urls: Sequence[str]) -> str:
    """Return the cluster ID that the first responding node claims; it is not authenticated.

    Raises Unreachable.
    """
    failures = []
    async with _unverified_session(PROBE_SECONDS) as session:
        for url in urls:
            try:
                async with session.get(URL(url) / PATH, allow_redirects=False) as response:
                    body = await _read(response)
                if response.status == 200:
                    return msgspec.json.decode(body, type=_ClusterId).cluster_id
                failures.append(f"{url}: {_problem(body, response.status)[0]}")
            except aiohttp.ClientSSLError:
                failures.append(f"{url} does not use TLS (try http://)")
            except (aiohttp.ClientError, OSError, ValueError, msgspec.MsgspecError) as error:
                failures.append(f"{url} {_describe_error(error)}")
    raise Unreachable(
        "; ".join(failures),
        hint="Use the URL that `croncord cluster join-token` printed. Check that the member is running, "
        "and that firewalls allow its port.",
    )


async def ask_for_jobs_left(urls: Sequence[str], disk: str) -> list[str] | None:
    """Return the jobs that a removed member may still start, or None if no node knows.

    The answer is not authenticated. It can only stop the jobs, or leave them as a partition would.
    """
    async with _unverified_session(PROBE_SECONDS) as session:
        for url in urls:
            try:
                question = (URL(url) / PATH).with_query(disk=disk)
                async with session.get(question, allow_redirects=False) as response:
                    jobs = msgspec.json.decode(await _read(response), type=_ClusterId).jobs
            except (aiohttp.ClientError, OSError, ValueError, msgspec.MsgspecError) as error:
                log.debug("%s %s", url, _describe_error(error))
                continue
            if jobs is not None:
                return jobs
    return None


async def is_cluster_ready(urls: Sequence[str], cluster_id: str) -> bool:
    """Return whether one of the nodes is ready, and does not claim to be of another cluster."""
    async with _unverified_session(PROBE_SECONDS) as session:
        for url in urls:
            try:
                async with session.get(URL(url) / "readyz", allow_redirects=False) as response:
                    is_ready = response.status == 200
                if is_ready and len({cluster_id, await cluster_id_at([url])} - {""}) <= 1:
                    return True
            except (aiohttp.ClientError, OSError, Unreachable) as error:
                log.debug("%s %s", url, _describe_error(error))
    return False


def _describe_error(error: Exception) -> str:
    is_tls_error = any(isinstance(it, ssl.SSLError) for it in (error, error.__cause__))
    if isinstance(error, OSError) and not is_tls_error:
        return f"is not responding: {os_error_text(error)}"
    return f"did not respond like a CronCord node (use a member's HTTP URL, port {HTTP_PORT} by default)"


class _Problem(msgspec.Struct):
    detail: str = ""
    hint: str = ""


def _problem(body: bytes, status: int) -> tuple[str, str]:
    """Return the message and hint of an error response."""
    try:
        problem = msgspec.json.decode(body, type=_Problem)
    except msgspec.MsgspecError:
        problem = _Problem()
    if problem.detail:
        return problem.detail, problem.hint
    message = f"the server responded with HTTP status {status}"
    return message, "Check that --join points to a node that runs this version of CronCord."
