"""Finds the reads whose cost grows faster than their answer.

    python benchmarks/scale/every_read.py [--jobs 1000 10000] [--only REGEX] [--profile DIRECTORY]

It calls each GET route and each MCP tool that only reads, and runs the commands that list or show
something. It does so with two numbers of jobs, healthy and with a third of the jobs failing, as an
admin and as the operator of a fifth of the jobs. The member is in this process (`busy_backend.py`).

Each read is measured three times: first, after an unrelated run, and after an edit of one job. Its
cost is the greater of the last two, in CPU time of the member. For a command, that includes all of
its requests, and the command's own CPU time is shown too. A read is `SLOW` if it costs over 250 ms
with the larger number of jobs, and has grown over twice as much as its answer. One that must examine
everything, such as a log search, is marked `scan` instead, unless it has also outgrown the jobs.

The exit status is 1 if a read is slow or has failed. A new route that needs a parameter fails until
`_PATHS` has an example.
"""

import argparse
import asyncio
import cProfile
import gc
import logging
import os
import re
import resource
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from aiohttp import ClientSession, ClientTimeout, web
from busy_backend import BusyBackend

from croncord.features.mcp.tools import TOOLS
from croncord.features.web import ENDPOINTS, PAGE_MODULES, PROTOCOL_ROUTES
from croncord.web.app import create_app
from croncord.web.pages import render_error, setup_pages
from tests.support.backend.services import fast_directory
from tests.support.web.api_client import NodeServer

SLOW_MS: Final = 250
PROFILED_MS: Final = 50
GROWTH_MAX: Final = 2
"""Relative to the growth of the answer. The speed of a shared host varies by as much."""

_SITUATIONS: Final = ("healthy", "failing")
_NOT_CALLED: Final = {
    "/live": "an endless stream",
    "/api/v1/events": "an endless stream",
    "/login/oidc": "needs an identity provider",
    "/login/oidc/callback": "needs an identity provider",
    "/setup": "needs a cluster without users",
    "/static/{hash}/{name}": "a file",
    "/api/v1/runs/{run}/files/{path}": "a file",
    "/api/v1/ping/{job_id}/{key}{slash}": "records a run",
    "/api/v1/ping/{job_id}/{key}/{event}{slash}": "records a run",
    "/api/v1/started/{job_id}/{run_id}/{proof}": "needs a run that a webhook has started",
}
_PATHS: Final = {
    "/": ("/", "/?tag={tag}"),
    "/api/v1/audit": ("/api/v1/audit", "/api/v1/audit?subject={job}", "/api/v1/audit?format=csv"),
    "/api/v1/jobs": ("/api/v1/jobs", "/api/v1/jobs?q=backup", "/api/v1/jobs?state=failed"),
    "/api/v1/logs/search": ("/api/v1/logs/search?q=refused",),
    "/api/v1/nodes/{name}": ("/api/v1/nodes/{node}",),
    "/api/v1/nodes/{name}/secrets": ("/api/v1/nodes/{node}/secrets",),
    "/api/v1/credentials": ("/api/v1/credentials?created_by=user:ada",),
    "/api/v1/runs": (
        "/api/v1/runs",
        "/api/v1/runs?tag={tag}&state=failed",
        "/api/v1/runs?job=backup&job_match=partial",
    ),
    "/api/v1/schedule/preview": ("/api/v1/schedule/preview?expr=@hourly",),
    "/api/v1/workflows": ("/api/v1/workflows", "/api/v1/workflows?q=backup"),
    "/calendar/{name}": ("/calendar/{calendar}",),
    "/calendar/{name}/edit": ("/calendar/{calendar}/edit",),
    "/discover/changes": ("/discover/changes?job={adopted}",),
    "/discover/{action}": ("/discover/adopt?all=1", "/discover/release?host={node}"),
    "/docs/search": ("/docs/search?q=time+zone",),
    "/docs/{path}": ("/docs/start/first-job",),
    "/failures/acknowledge": ("/failures/acknowledge?job={job}",),
    "/find": ("/find", "/find?q=backup", "/find?q=nothing"),
    "/jobs": ("/jobs", "/jobs?q=backup", "/jobs?state=failed", "/jobs?sort=last_run"),
    "/jobs/bulk/{action}": ("/jobs/bulk/edit",),
    "/jobs/preview": ("/jobs/preview?schedule=@hourly",),
    "/jobs/{job}": ("/jobs/{job}", "/jobs/{job}?tab=settings", "/jobs/{adopted}"),
    "/jobs/{job}/backfill/preview": ("/jobs/{job}/backfill/preview?since={date}&until={today}",),
    "/jobs/{job}/edit/{step}": ("/jobs/{job}/edit/review",),
    "/logs": ("/logs", "/logs?q=refused"),
    "/nodes": ("/nodes", "/nodes?group=label:rack"),
    "/nodes/{name}/secrets": ("/nodes/{node}/secrets",),
    "/problems/acknowledge": ("/problems/acknowledge?key=failure/{job_id}",),
    "/runs": ("/runs", "/runs?state=pending", "/runs?tag={tag}&state=failed"),
    "/settings/users/{name}": ("/settings/users/{user}",),
    "/suggestions": ("/suggestions?field=tags&q=r", "/suggestions?field=after&q=b"),
}
"""The requests for a route, where its own path is not enough."""
_SCANS: Final = re.compile(
    r"audit.verify|job-checks|doctor|logs\?q=|logs/search|search_output|run search"
)
"""Their purpose is to examine every audit entry, job or log, however short the answer is."""
_ALL_JOBS: Final = re.compile(r"croncord job (list|export)")
"""Only the smaller cluster's jobs fit into the cache, so both are measured with an empty one."""
_TOOL_ARGUMENTS: Final = {
    "job": "{job}",
    "run": "{run}",
    "q": "refused",
    "expr": "@hourly",
    "jobs": [{"name": "{job}", "script": "true", "tags": ["{tag}"]}],
}
"""For the tools that need them."""
_COMMANDS: Final = (
    "audit",
    "audit verify",
    "calendar list",
    "calendar show {calendar}",
    "cluster status",
    "discover list",
    "doctor",
    "failure list",
    "job deleted",
    "job export",
    "job history {job}",
    "job list",
    "job list backup",
    "job list --state failed",
    "job show {job}",
    "job tags",
    "node list",
    "notification channels",
    "notification list",
    "problem list",
    "run list",
    "run search refused",
    "run workflow {run}",
    "secret list",
    "source list",
    "source show {source}",
    "token list",
    "user list",
    "webhook list {job}",
    "workflow list",
    "workflow show {job}",
)


class ReadFailedError(Exception):
    pass


class ForbiddenError(ReadFailedError):
    pass


class RedirectedError(Exception):
    """As from the form for a failure, if there is none."""


class Cost(NamedTuple):
    member_ms: float
    command_ms: float
    answer_bytes: int


class Costs(NamedTuple):
    first: Cost
    after_run: Cost
    after_edit: Cost

    @property
    def member_ms(self) -> float:
        return max(self.after_run.member_ms, self.after_edit.member_ms)

    @property
    def command_ms(self) -> float:
        return min(it.command_ms for it in self)


class Case(NamedTuple):
    read: str
    account: str
    situation: str


Read = Callable[[str], Awaitable[bytes]]
"""Takes a token, and returns the answer."""


class Reader:
    """The reads of one member."""

    def __init__(
        self, busy: BusyBackend, app: web.Application, session: ClientSession, url: str
    ) -> None:
        self._busy, self._app, self._session, self._url = busy, app, session, url

    def reads(self) -> Iterator[tuple[str, Read]]:
        routes = {
            route.resource.canonical
            for route in self._app.router.routes()
            if route.method == "GET" and route.resource
        }
        if unknown := (_PATHS.keys() | _NOT_CALLED.keys()) - routes:
            raise ReadFailedError(f"no such routes: {', '.join(sorted(unknown))}")
        for route in sorted(routes - _NOT_CALLED.keys()):
            for path in _PATHS.get(route, (route,)):
                yield f"GET {path}", partial(self._get, path)
        for name, tool in TOOLS.items():
            if tool.is_read_only:
                yield f"MCP {name}", partial(self._call_tool, name)
        for command in _COMMANDS:
            yield f"croncord {command}", partial(self._run_command, command)

    def _filled(self, text: str) -> str:
        return re.sub(r"{(\w+)}", lambda it: self._busy.names.get(it[1], it[0]), text)

    async def _get(self, path: str, token: str) -> bytes:
        return await self._request("GET", self._filled(path), token)

    async def _request(self, method: str, path: str, token: str, body: Any = None) -> bytes:
        headers = {"Authorization": f"Bearer {token}", "Accept-Encoding": "identity"}
        async with self._session.request(
            method, self._url + path, headers=headers, json=body, allow_redirects=False
        ) as response:
            answer = await response.read()
        if response.status >= 400:
            error = ForbiddenError if response.status == 403 else ReadFailedError
            detail = answer[:300].decode() if "json" in response.content_type else ""
            raise error(f"status {response.status} {detail}")
        if response.status >= 300:
            raise RedirectedError
        return answer

    async def _call_tool(self, name: str, token: str) -> bytes:
        needed = TOOLS[name].definition["inputSchema"]["required"]
        arguments = msgspec.json.encode({it: _TOOL_ARGUMENTS.get(it) for it in needed}).decode()
        call = {"name": name, "arguments": msgspec.json.decode(self._filled(arguments))}
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
        answer = await self._request("POST", "/mcp", token, message)
        if msgspec.json.decode(answer).get("result", {"isError": True}).get("isError"):
            raise ReadFailedError(answer[:300].decode())
        return answer

    async def _run_command(self, command: str, token: str) -> bytes:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "croncord", *self._filled(command).split()),
            env=os.environ | {"CRONCORD_URL": self._url, "CRONCORD_TOKEN": token},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        output, errors = await process.communicate()
        # Without an error message, the status 1 is a result, such as a search without hits.
        if process.returncode and (process.returncode != 1 or errors):
            error = ForbiddenError if b"role" in errors else ReadFailedError
            raise error(errors[:300].decode())
        return output


async def _cost(read: Read, token: str) -> Cost:
    member, command = time.process_time(), _commands_seconds()
    answer = await read(token)
    member, command = time.process_time() - member, _commands_seconds() - command
    return Cost(1000 * member, 1000 * command, len(answer))


def _commands_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Sweep:
    def __init__(self, only: str, profiles: Path | None) -> None:
        self._costs: dict[Case, list[Costs]] = {}
        """For each number of jobs."""
        self.failures: dict[Case, str] = {}
        self.redirected: set[str] = set()
        self._only, self._profiles = only, profiles

    @property
    def compared(self) -> dict[Case, list[Costs]]:
        return {case: it for case, it in self._costs.items() if case not in self.failures}

    async def measure(self, job_count: int, situation: str) -> None:
        with fast_directory() as directory:
            busy = await BusyBackend.open(directory, job_count, has_incident=situation == "failing")
            services = busy.backend.services
            app = create_app(
                services, ENDPOINTS, extra_routes=PROTOCOL_ROUTES, error_page=render_error
            )
            setup_pages(app, services, PAGE_MODULES)
            gc.collect()
            gc.freeze()  # as a member does with the state that it has loaded
            try:
                async with (
                    NodeServer(app) as server,
                    ClientSession(timeout=ClientTimeout()) as session,
                ):
                    reader = Reader(busy, app, session, f"http://127.0.0.1:{server.port}")
                    for name, read in reader.reads():
                        for account in busy.tokens:
                            if re.search(self._only, f"{name} {account}"):
                                await self._measure(busy, Case(name, account, situation), read)
            finally:
                gc.unfreeze()
                await busy.backend.close()

    async def _measure(self, busy: BusyBackend, case: Case, read: Read) -> None:
        token = busy.tokens[case.account]

        async def cost() -> Cost:
            if _ALL_JOBS.match(case.read):
                busy.backend.services.cache.clear()
            return await _cost(read, token)

        try:
            first = await cost()
            await busy.run_unrelated()
            after_run = await cost()
            await busy.edit_unrelated()
            after_edit = await cost()
        except RedirectedError:
            self.redirected.add(case.read)
            return
        except ReadFailedError as error:
            if case.account == "admin" or not isinstance(error, ForbiddenError):
                self.failures[case] = str(error)
            return
        self._costs.setdefault(case, []).append(Costs(first, after_run, after_edit))
        if self._profiles and after_edit.member_ms > PROFILED_MS:
            await busy.run_unrelated()
            await busy.edit_unrelated()
            with cProfile.Profile() as profile:
                await read(token)
            self._profiles.mkdir(parents=True, exist_ok=True)
            profile.dump_stats(self._profiles / re.sub(r"\W+", "-", " ".join(case)))


def _verdict(read: str, few: Costs, many: Costs, job_growth: float) -> str:
    if not _outgrows(few, many, _answer_growth(few, many)):
        return ""
    return "scan" if _SCANS.search(read) and not _outgrows(few, many, job_growth) else "SLOW"


def _outgrows(few: Costs, many: Costs, growth: float) -> bool:
    return any(
        large > SLOW_MS and large > GROWTH_MAX * max(1, growth) * small
        for small, large in ((few.member_ms, many.member_ms), (few.command_ms, many.command_ms))
    )


def _answer_growth(few: Costs, many: Costs) -> float:
    return max(1, many.after_run.answer_bytes) / max(1, few.after_run.answer_bytes)


def _print_table(compared: dict[Case, list[Costs]], job_growth: float) -> None:
    print(f"\n{'':65}{'CPU ms with more jobs':^32}{'':9}{'growth':^14}")
    print(
        f"{'read':<48} {'account':<8}{'jobs':<8}{'first':>8}{'run':>8}{'edit':>8}{'command':>8}"
        f"{'kB':>9}{'CPU':>7}{'answer':>7}"
    )
    for case, (few, many) in sorted(compared.items(), key=lambda it: -it[1][1].member_ms):
        print(
            f"{case.read:<48} {case.account:<8}{case.situation:<8}"
            + "".join(f"{it.member_ms:>8.0f}" for it in many)
            + f"{many.command_ms:>8.0f}{many.after_run.answer_bytes / 1000:>9.1f}"
            f"{many.member_ms / few.member_ms:>7.1f}{_answer_growth(few, many):>7.1f}"
            f"  {_verdict(case.read, few, many, job_growth)}".rstrip()
        )
    print(flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument(
        "--jobs", type=int, nargs=2, default=[1000, 10_000], help="multiples of 100"
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="matches `READ ACCOUNT`")
    parser.add_argument("--situation", choices=_SITUATIONS, nargs="+", default=_SITUATIONS)
    parser.add_argument(
        "--profile", type=Path, metavar="DIRECTORY", help=f"profile the reads over {PROFILED_MS} ms"
    )
    options = parser.parse_args()
    gc.set_threshold(10_000)  # as in a member
    logging.disable(logging.WARNING)  # each request that the limited account may not send
    sweep, job_growth = Sweep(options.only, options.profile), options.jobs[1] / options.jobs[0]
    for situation in options.situation:
        for job_count in options.jobs:
            began = time.monotonic()
            asyncio.run(sweep.measure(job_count, situation))
            print(f"{job_count:,} jobs, {situation}: {time.monotonic() - began:.0f} s", flush=True)
        cases = {it: both for it, both in sweep.compared.items() if it.situation == situation}
        _print_table(cases, job_growth)
    for route, reason in _NOT_CALLED.items():
        print(f"Not called: GET {route} ({reason})")
    for read in sorted(sweep.redirected - {it.read for it in sweep.compared}):
        print(f"Not measured: {read} (redirects)")
    for case, error in sweep.failures.items():
        print(f"FAILED: {', '.join(case)}: {error}")
    slow = sum(
        _verdict(case.read, few, many, job_growth) == "SLOW"
        for case, (few, many) in sweep.compared.items()
    )
    print(f"{len(sweep.compared)} cases, {slow} slow, {len(sweep.failures)} failed")
    return 1 if slow or sweep.failures else 0


if __name__ == "__main__":
    sys.exit(main())
