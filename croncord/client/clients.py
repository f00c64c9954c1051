"""The public clients. `Client` wraps the methods of `AsyncClient`, which call the CLI's transport."""

import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec

from croncord.client.blocking import blocking
from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.client.resources import AsyncCluster, AsyncJobs, AsyncRuns, names
from croncord.client.typed import I, T
from croncord.errors import ConfigError
from croncord.operations import Operation


class AsyncClient:
    """The API client for asyncio. It holds no connection between calls and needs no closing.

    `url` is one or more node URLs. The defaults are those of the CLI: `CRONCORD_URL`,
    `CRONCORD_TOKEN` or `CRONCORD_TOKEN_FILE`, `CRONCORD_CA_FILE`, and then the local node.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
    ) -> None:
        urls = None if url is None else ",".join(names(url))
        for name, value in (("url", urls), ("token", token)):
            if value == "":  # the default may be another cluster, or the admin token
                raise ConfigError(f"{name} is empty", hint="Pass None to use the default.")
        self._connection = find_connection(urls, token, os.environ, os.fspath(ca) if ca else None)
        self.jobs = AsyncJobs(self._connect)
        self.runs = AsyncRuns(self._connect)
        self.cluster = AsyncCluster(self._connect)

    def __repr__(self) -> str:
        return f"AsyncClient({[str(it) for it in self._connection.urls]})"

    async def call(
        self, operation: Operation[I, T], given: I, /, *, body: msgspec.Struct | bytes | None = None
    ) -> T:
        """Call any operation. Pass `body` if the operation has a body and its input has none."""
        if not isinstance(given, operation.input):
            raise TypeError(f"{operation.route} takes a {operation.input.__name__}")
        if body is not None and (operation.body is None or hasattr(given, "body")):
            raise TypeError(f"{operation.route} takes no separate body")
        if operation.media == ("text/event-stream",):
            raise TypeError(f"{operation.route} is an endless stream, which call() cannot return")
        async with self._connect() as transport:
            return (await transport.call(operation, given, body=body)).value

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[Transport]:
        transport = Transport(self._connection)
        try:
            yield transport
        finally:
            transport.avoid_stale_node()
            self._connection = replace(self._connection, urls=transport.urls)


class Jobs:
    def __init__(self, jobs: AsyncJobs) -> None:
        self.list = blocking(jobs.list)
        self.get = blocking(jobs.get)
        self.put = blocking(jobs.put)
        self.delete = blocking(jobs.delete)
        self.run = blocking(jobs.run)
        self.pause = blocking(jobs.pause)
        self.resume = blocking(jobs.resume)
        self.why = blocking(jobs.why)
        self.plan = blocking(jobs.plan)
        self.apply = blocking(jobs.apply)


class Runs:
    def __init__(self, runs: AsyncRuns) -> None:
        self.list = blocking(runs.list)
        self.get = blocking(runs.get)
        self.wait = blocking(runs.wait)
        self.output = blocking(runs.output)
        self.kill = blocking(runs.kill)


class Cluster:
    def __init__(self, cluster: AsyncCluster) -> None:
        self.status = blocking(cluster.status)


class Client:
    """The blocking API client, with the arguments and methods of `AsyncClient`. It is thread-safe."""

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
    ) -> None:
        self._client = AsyncClient(url, token=token, ca=ca)
        self.jobs = Jobs(self._client.jobs)
        self.runs = Runs(self._client.runs)
        self.cluster = Cluster(self._client.cluster)
        self.call = blocking(self._client.call)

    def __repr__(self) -> str:
        return repr(self._client).removeprefix("Async")
