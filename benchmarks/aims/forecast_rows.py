"""Pages that show future runs, after an edit and after a restart, and the log lines of an open tab."""

import http.client
import itertools
import random
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial

from comparing import (
    Row,
    Setup,
    UnrelatedRuns,
    in_turns,
    request_ms,
    wait_for_rest,
)
from harness import AS_ADMIN, TOKEN, Client, Fleet, FleetNode, fleet
from page_clients import AS_BROWSER, browse, decompressed, overview_tab

JOBS = 4000
ROUNDS, RESTARTS = 7, 3
TAB_SECONDS = 20
_EDITED = "edited"
_ZONES = ("UTC", "Europe/Berlin", "America/New_York")


def _fill(nodes: Fleet, *, is_scheduled: bool) -> None:
    """Give most jobs a schedule of their own; every fifth is hourly. None is due for 14 minutes."""
    chance, jobs = random.Random(4), []
    first_minute = time.gmtime().tm_min + 15
    for number in range(JOBS):
        second, hour = chance.randrange(60), chance.randrange(24)
        minute = (first_minute + chance.randrange(45)) % 60
        schedule = f"{second} {minute} {hour if number % 5 else '*'} * * *"
        jobs.append(
            {
                "name": f"job-{number:05}",
                "script": "true",
                "schedule": schedule if is_scheduled else "@manual",
                "timezone": chance.choice(_ZONES),
                "tags": [f"team{number % 2}"],
            }
        )
    for first in range(0, JOBS, 1000):
        nodes.leader().post("/api/v1/jobs:apply", {"jobs": jobs[first : first + 1000]})


def forecasts(_setup: Setup) -> Iterator[Row]:
    with fleet(1) as scheduled, fleet(1) as manual:
        _fill(scheduled, is_scheduled=True)
        _fill(manual, is_scheduled=False)
        firsts = {"scheduled": scheduled, "manual": manual}
        used = in_turns({key: partial(_first_ms, it) for key, it in firsts.items()}, RESTARTS)
        what = f"First overview after a restart, {JOBS:,} scheduled jobs, to manual ones"
        yield Row(what, used["scheduled"], used["manual"], "ms", 1.5)
        yield from _after_an_edit(scheduled)


def _first_ms(nodes: Fleet) -> float:
    node = nodes.leader()
    node.stop()
    node.start()
    nodes.wait_ready()
    wait_for_rest(node.process.pid, 1)
    browser, pages = Client(node, AS_ADMIN | AS_BROWSER), []
    used = request_ms(node.process.pid, lambda: pages.append(browser.raw("GET", "/")))
    assert f"{JOBS:,} jobs".encode() in decompressed(pages[0]), "the overview lacks jobs"
    return used


def _after_an_edit(nodes: Fleet) -> Iterator[Row]:
    node = nodes.leader()
    pid, client, numbers = node.process.pid, Client(node), itertools.count()
    client.raw("POST", "/api/v1/jobs", {"name": _EDITED, "script": "true", "tags": ["team0"]})
    token = {"name": "limited", "grants": [{"role": "viewer", "tags": ["team0"]}]}
    as_limited = {"Authorization": f"Bearer {node.post('/api/v1/tokens', token)['token']}"}
    admin, limited = (Client(node, it | AS_BROWSER) for it in (AS_ADMIN, as_limited))
    unrelated = UnrelatedRuns(node, pid)

    def edit() -> None:
        """Give the job an interval of about half an hour, which has its own line on the overview."""
        schedule = f"@every {1800 + next(numbers)}s"
        client.raw("PATCH", f"/api/v1/jobs/{_EDITED}", {"schedule": schedule})
        time.sleep(0.1)

    def after_edit_ms(browser: Client, path: str) -> float:
        edit()
        pages: list[bytes] = []
        used = request_ms(pid, lambda: pages.append(browser.raw("GET", path)))
        job = _EDITED if path.partition("?")[0] == "/" else "job-0"
        assert f"/jobs/{job}".encode() in decompressed(pages[0]), f"{path} lacks {job}"
        return used

    def after_creation_ms(browser: Client) -> float:
        job = {"name": f"new-{next(numbers)}", "script": "true", "tags": ["team0"]}
        client.raw("POST", "/api/v1/jobs", job)
        time.sleep(0.1)
        return request_ms(pid, lambda: browser.raw("GET", "/"))

    for what, browser, path in (
        ("Overview", admin, "/"),
        ("Overview of a limited account", limited, "/"),
        ("Overview of a tag", admin, "/?tag=team0"),
        ("/schedule", admin, "/schedule"),
        ("/day", admin, "/day"),
        ("/day of a limited account", limited, "/day"),
    ):
        browser.raw("GET", path)
        measures = {
            "edit": partial(after_edit_ms, browser, path),
            "run": partial(unrelated.request_ms, browser, path),
        }
        edited, run = in_turns(measures, ROUNDS).values()
        yield Row(f"{what} after an edit, to after a run, {JOBS:,} jobs", edited, run, "ms", 4)
    measures = {
        "new": partial(after_creation_ms, limited),
        "run": partial(unrelated.request_ms, limited, "/"),
    }
    new, run = in_turns(measures, ROUNDS).values()
    yield Row("Overview of a limited account after a new job, to after a run", new, run, "ms", 4)
    before = client.call("GET", "/api/v1/timeline/ahead")
    client.raw("DELETE", f"/api/v1/jobs/{_EDITED}")
    after = client.call("GET", "/api/v1/timeline/ahead")
    is_counted = 45 <= sum(before["minutes"]) - sum(after["minutes"]) <= 50
    assert is_counted or before["since"] != after["since"], "the edited job was counted wrongly"


def open_tab(_setup: Setup) -> Iterator[Row]:
    """Keep the overview open while a job runs every second, and read the daemon log."""
    with fleet(1, "--log-level", "info") as nodes:
        node = nodes.leader()
        node.post("/api/v1/jobs", {"name": "often", "schedule": "* * * * * *", "script": "true"})
        cookie = _sign_in(node)
        before = node.log.stat().st_size
        responses = browse(node.url, {cookie: overview_tab}, TAB_SECONDS)
        assert responses["200"] >= TAB_SECONDS / 4, f"the tab got {dict(responses)}"
        lines = node.log.read_bytes()[before:].count(b" GET /")
    yield Row(
        "Log lines of an open overview at level info", lines * 60 / TAB_SECONDS, None, "a min", 0
    )


def _sign_in(node: FleetNode) -> str:
    """Return the `Cookie` header of a session."""
    with closing(http.client.HTTPConnection(node.url.partition("://")[2])) as connection:
        form = {"Content-Type": "application/x-www-form-urlencoded", "Origin": node.url}
        connection.request("POST", "/login", f"token={TOKEN}", form)
        cookies = connection.getresponse().headers.get_all("Set-Cookie", [])
    return "; ".join(it.partition(";")[0] for it in cookies)
