"""What readers cost the leader: many clients, single requests, open tabs and tag-limited viewers."""

import re
import statistics
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from functools import partial

import probe
from harness import FleetNode, share
from measuring import (
    Bench,
    Result,
    cpu_ms_of,
    job_every_second,
    next_seconds,
    wait_for_rest,
)
from page_clients import browse, overview_tab, reader
from sample_jobs import QUARTER_HOURLY, TEAMS
from year_old_cluster import ADMINS, VIEWERS

ROUNDS = 2
_NOT_REQUESTED = re.compile(r"/internal/|/static/|/login/oidc|/live$|/api/v1/events$")
"""Routes for other nodes, for an identity provider, and endless streams."""
_QUERIES = (
    "/api/v1/logs/search?q=timeout",
    "/api/v1/logs/search?q=refused",
    "/api/v1/logs/search?q=time.*out&regex=true",
    "/logs?q=timeout",
    "/find?q=payroll",
    "/jobs?q=no-such-job",
    "/jobs?state=failed",
    "/api/v1/jobs?q=no-such-job",
    "/api/v1/jobs?tag=rack-7&limit=500",
    "/runs?state=failed",
    "/runs?tag=rack-7&range=7d",
    "/?tag=rack-7",
    "/schedule?span=week&sort=last_run",
    "/api/v1/runs?state=timed_out&node=n2&limit=500",
    "/api/v1/runs?state=skipped&node=n1",
    "/api/v1/schedule/preview?expr=@hourly",
)
_REQUEST_SECONDS = 3
"""A search goes on for up to 20 s. Its first seconds show its longest turn."""


def readers(bench: Bench) -> Iterator[Result]:
    """Run a job every second, alternately with and without 100 clients at the leader."""
    leader, data = bench.fleet.leader(), bench.data
    names = {team: [job.name for job in data.jobs if team in job.tags] for team in TEAMS}
    users = {
        data.cookie(user): reader(user, names[TEAMS[number % len(TEAMS)]])
        for group in (ADMINS, VIEWERS)
        for number, user in enumerate(group)
    }
    idle_seconds, busy_seconds = [], []
    responses: Counter[str] = Counter()
    with job_every_second(leader, bench.scratch) as lateness:
        for _ in range(ROUNDS):
            idle_seconds += next_seconds(bench.seconds)
            time.sleep(bench.seconds + 2)
            busy_seconds += next_seconds(bench.seconds)
            responses += browse(leader.url, users, bench.seconds + 2)
            wait_for_rest(leader)
        idle, busy = lateness.of(idle_seconds), lateness.of(busy_seconds)
    extra = share(busy, 0.99) - share(idle, 0.99) if busy else float("inf")
    served = responses.pop("200", 0) / (ROUNDS * (bench.seconds + 2))
    yield Result(
        "a job every second while 100 clients read",
        _started(busy, len(busy_seconds)),
        f"idle: {_started(idle, len(idle_seconds))}",
        extra,
        "ms later",
        "all start; p99 within 50 ms",
        len(busy) == len(busy_seconds) and extra <= 50,
        f"{served:.0f} pages a second; {responses.pop('503', 0)} times 503{_others(responses)}",
    )


def _started(late: list[float], due: int) -> str:
    p99 = f", p99 {share(late, 0.99):.0f} ms" if late else ""
    return f"{len(late)} of {due} started{p99}"


def _others(responses: Counter[str]) -> str:
    return f"; other responses: {dict(responses)}" if responses else ""


def longest_turn(bench: Bench) -> Iterator[Result]:
    """Send each GET request and an import dry run, as an admin and as a tag-limited viewer."""
    leader = bench.fleet.leader()

    def turn_ms() -> float:
        time.sleep(0.02)  # the turn that sent the response has to end
        return 1000 * float(probe.ask(leader.data_dir, "longest_turn"))

    paths = [*_route_paths(bench, leader), *_QUERIES]
    turn_ms()
    time.sleep(bench.seconds)
    idle, turns = turn_ms(), {}
    for user in (ADMINS[0], VIEWERS[0]):
        for path in paths:
            try:
                _load(leader, bench.data.cookie(user), path, _REQUEST_SECONDS)
            except urllib.error.HTTPError as error:  # not permitted, or a parameter is missing
                error.close()
            except TimeoutError:
                wait_for_rest(leader)
            turns[f"{path} as {user}"] = turn_ms()
    leader.post("/api/v1/jobs:import", {"text": "0 3 * * * echo hello\n", "dry_run": True})
    turns["import dry run"] = turn_ms()
    worst = sorted(turns, key=turns.__getitem__, reverse=True)
    yield Result(
        "longest turn of the loop, any request",
        worst[0],
        f"idle: {idle:.0f} ms",
        turns[worst[0]],
        "ms CPU",
        "at most 50 ms",
        turns[worst[0]] <= 50,
        f"{len(turns)} requests; next: "
        + ", ".join(f"{it} {turns[it]:.0f} ms" for it in worst[1:6]),
    )


def _route_paths(bench: Bench, leader: FleetNode) -> list[str]:
    """Return a path for each GET route, for a job of the first team that has a full history."""
    job = next(it for it in bench.data.jobs if it.period == QUARTER_HOURLY and TEAMS[0] in it.tags)
    run = leader.get(f"/api/v1/runs?job={job.name}&state=failed&limit=1")["items"][0]["id"]
    values = {"job": job.name, "run": run, "flow": run, "name": leader.name, "version": "1"}
    return [
        re.sub(r"\{(\w+)\}", lambda match: values.get(match[1], "unknown"), route)
        for route in probe.ask(leader.data_dir, "routes")
        if not _NOT_REQUESTED.match(route)
    ]


def _load(node: FleetNode, cookie: str, path: str, seconds: float = 60) -> None:
    request = urllib.request.Request(node.url + path, headers={"Cookie": cookie})  # noqa: S310
    with urllib.request.urlopen(request, timeout=seconds) as response:  # noqa: S310
        response.read()


def tabs(bench: Bench) -> Iterator[Result]:
    """Keep no, one and 50 overviews of different admins open, while a job runs every second."""
    leader = bench.fleet.leader()
    cookies = [bench.data.cookie(user) for user in ADMINS]
    _load(leader, cookies[0], "/")
    used = dict.fromkeys((0, 1, len(cookies)), 0.0)
    responses = {count: Counter[str]() for count in used}

    def watch(count: int) -> None:
        users = dict.fromkeys(cookies[:count], overview_tab)
        if users:
            responses[count] += browse(leader.url, users, bench.seconds)
        else:
            time.sleep(bench.seconds)

    with job_every_second(leader, bench.scratch):
        for _ in range(ROUNDS):
            for count in used:
                used[count] += cpu_ms_of(leader, partial(watch, count)) / (ROUNDS * bench.seconds)
            wait_for_rest(leader)
    idle, one, many = used.values()
    rates = [it.pop("200", 0) / (ROUNDS * bench.seconds) for it in responses.values()]
    ratio = (many - idle) / (one - idle)
    yield Result(
        "50 open overview tabs",
        f"{many - idle:.0f} ms CPU a second",
        f"one tab: {one - idle:.0f} ms",
        ratio,
        "times",
        "at most 3 times",
        0 < ratio <= 3 and not responses[len(cookies)],
        f"without {idle:.0f} ms of an idle leader; refreshes a second for each tab:"
        f" {rates[2] / len(cookies):.1f}, one tab {rates[1]:.1f}{_others(responses[len(cookies)])}",
    )


def tag_limited(bench: Bench) -> Iterator[Result]:
    """Load `/runs` alternately as a viewer of one team and as an admin."""
    leader = bench.fleet.leader()
    loads = [partial(_load, leader, bench.data.cookie(it[0]), "/runs") for it in (VIEWERS, ADMINS)]
    pairs = [[cpu_ms_of(leader, load) for load in loads] for _ in range(3 * bench.seconds)]
    viewer, admin = map(statistics.median, zip(*pairs, strict=True))
    yield Result(
        "/runs for a viewer limited to a tag",
        f"{viewer:.1f} ms CPU",
        f"admin: {admin:.1f} ms",
        viewer / admin,
        "times",
        "at most 2 times",
        viewer <= 2 * admin,
    )
