"""What an incident costs: a member with 4,000 open failures, beside the same member with one."""

import contextlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from comparing import (
    WAIT_SECONDS_MAX,
    Row,
    Setup,
    UnrelatedRuns,
    core_percent,
    cpu_ms,
    in_turns,
    request_ms,
    start_jobs,
    wait_for_rest,
    wait_for_runs,
)
from harness import AS_ADMIN, Client, Fleet, daily_job, wait_for
from page_clients import AS_BROWSER

from tests.support.nodes.fake_clocks import SleepyMachine
from tests.support.servers.service_mocks import service

FAILURES = 4000
SPARE_JOBS = 100
ROUNDS = 11
IDLE_SECONDS = 180
"""The leader compares all problems once in this time."""
ARRIVALS = 30
_FAILING = "echo 'ERROR: connection refused' >&2; exit 1"
_OTHER = "zz-other-error"


class _Member:
    """One node with a Slack channel. Half of its jobs can miss a run, and half can fail."""

    def __init__(self, stack: contextlib.ExitStack, *, has_incident: bool) -> None:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="croncord-bench-")))
        self._machine = SleepyMachine(directory)
        self._fleet = Fleet(directory, 1)
        stack.callback(self._fleet.close)
        (self.node,) = self._fleet.nodes
        self._start()
        self._slack = stack.enter_context(service("slack"))
        channel = {"kind": "slack", "url": self._slack.url, "make_default": True}
        self.node.change("PUT", "/api/v1/notifications/channels/chat", channel)
        half = FAILURES // 2
        self._add_jobs(range(half), misfire={"policy": "skip"})
        if has_incident:
            self.node.stop()
            self._machine.sleep(86_400)
            self._start()
        failing = self._add_jobs(range(half, FAILURES + SPARE_JOBS), script=_FAILING)
        self._spare = iter(failing[half:])
        self._add_jobs(range(1), name=_OTHER, script="echo 'disk full' >&2; exit 2")
        start_jobs(self.node, [_OTHER, *failing[: half * has_incident]])
        wait_for_runs(self.node)
        self._wait_for_reports(1 + FAILURES * has_incident)
        token = {"name": "limited", "grants": [{"role": "operator", "tags": ["backup"]}]}
        limited = {"Authorization": f"Bearer {self.node.post('/api/v1/tokens', token)['token']}"}
        self._browsers = {
            "": Client(self.node, AS_ADMIN | AS_BROWSER),
            ", limited account": Client(self.node, limited | AS_BROWSER),
        }
        self._unrelated = UnrelatedRuns(self.node, self.pid)

    @property
    def pid(self) -> int:
        return int(self.node.process.pid)

    def _start(self) -> None:
        self.node.start(environment=os.environ | self._machine.environment)
        self._fleet.start_cluster()

    def _add_jobs(self, numbers: range, **fields: object) -> list[str]:
        jobs = [daily_job(number) | fields for number in numbers]
        for first in range(0, len(jobs), 1000):
            self.node.post("/api/v1/jobs:apply", {"jobs": jobs[first : first + 1000]})
        return [str(it["name"]) for it in jobs]

    def _wait_for_reports(self, failures: int) -> None:
        def is_listed() -> bool:
            return bool(self.node.get("/api/v1/failures?limit=1")["total"] == failures)

        wait_for(is_listed, WAIT_SECONDS_MAX, f"{failures} failures")
        wait_for(lambda: self._slack.shown, WAIT_SECONDS_MAX, "an alert")
        wait_for_rest(self.pid, 6)

    def fail_another(self) -> None:
        run = self.node.post(f"/api/v1/jobs/{next(self._spare)}/run")
        state = self.node.get(f"/api/v1/runs/{run['id']}?wait=50")["state"]
        assert state == "failed", f"the run is {state}"

    def after_run_ms(self, account: str, path: str) -> float:
        return self._unrelated.request_ms(self._browsers[account], path)

    def after_failure_ms(self, account: str, path: str) -> float:
        self.fail_another()
        wait_for_rest(self.pid, 0.3)
        return request_ms(self.pid, lambda: self._browsers[account].raw("GET", path))


def incident(_setup: Setup) -> Iterator[Row]:
    """Half of the failures are missed runs. The others share one error, as do those that arrive."""
    with contextlib.ExitStack() as stack:
        members = [_Member(stack, has_incident=it) for it in (True, False)]
        situation = f"{FAILURES:,} failures"
        time.sleep(65)  # each new node is searched once for abandoned entries
        many, one = core_percent([it.pid for it in members], IDLE_SECONDS)
        yield Row(f"Idle leader with {situation}, to one", many, one, "% core", 2.5)
        yield from _pages(members, _Member.after_run_ms, situation)
        yield from _pages(members, _Member.after_failure_ms, f"{situation} and a new one")
        many, one = _percent_while_failing(members)
        yield Row(
            f"Leader with {situation} and a new one each second, to one", many, one, "% core", 2.5
        )


def _pages(
    members: list[_Member], measure: Callable[[_Member, str, str], float], situation: str
) -> Iterator[Row]:
    for page, path, aim in (("Overview", "/", 4), ("Job page", f"/jobs/{_OTHER}", 2)):
        for account in ("", ", limited account"):
            measures = {str(it.pid): partial(measure, it, account, path) for it in members}
            many, one = in_turns(measures, ROUNDS).values()
            yield Row(f"{page} with {situation}{account}, to one", many, one, "ms", aim)


def _percent_while_failing(members: list[_Member]) -> list[float]:
    """Count only the daemons, because the scripts cost the same."""
    before, began = [cpu_ms(it.pid) for it in members], time.monotonic()
    for second in range(1, ARRIVALS + 1):
        for member in members:
            member.fail_another()
        time.sleep(max(0, began + second - time.monotonic()))
    passed_ms = 1000 * (time.monotonic() - began)
    used = (cpu_ms(it.pid) - then for it, then in zip(members, before, strict=True))
    return [100 * it / passed_ms for it in used]
