"""The loads and failures. Each phase stores its figures as soon as it has them."""

import math
import random
import signal
import statistics
import time
from datetime import UTC, datetime
from pathlib import Path

from harness import FleetNode, footprint
from hosts import BURST_PERIOD_SECONDS, Hosts, progress
from meters import Figures, Meter, profiled, sent_bytes
from run_checks import Due, count_faults

WARM_UP_SECONDS = 7
IDLE_SECONDS = 15
LEAD_SECONDS = 5
"""A measurement begins this long before the first run is due, because runs are assigned in advance."""
DEFERRED_SECONDS = 12
"""It continues at least this long after the last result, to include deferred writes."""
QUIET_KB_PER_SECOND = 20
STEADY_SECONDS = 30
STEADY_RUNS_PER_SECOND = 5
OUTAGE_MINUTES = 10
STALLED_SECONDS = 10
CLAIMING_SECONDS = 1.6
"""This long before a burst, the workers have just begun to claim its runs."""


class Phases:
    def __init__(
        self,
        hosts: Hosts,
        figures: dict[str, Figures],
        profiles: Path | None,
        patience_seconds: float,
    ) -> None:
        self._hosts, self._clock = hosts, hosts.clock
        self._profiles, self._patience_seconds = profiles, patience_seconds
        self._figures = figures

    def idle(self) -> None:
        hosts = self._hosts
        time.sleep(WARM_UP_SECONDS)
        leader, meter = hosts.leader().process.pid, Meter(hosts)
        self._wait_for_writes(meter)
        with profiled(hosts, self._profiles, "idle"):
            began, before = time.monotonic(), sent_bytes(leader)
            meter.reset()
            time.sleep(IDLE_SECONDS)
            used = meter.read()
            seconds, sent = time.monotonic() - began, sent_bytes(leader) - before
        rates = {name: it / used["seconds"] for name, it in used.items()}
        self._figures["idle"] |= rates | {
            "sent_kb": sent.total() / 1000 / seconds,
            "memory": self._memory(),
        }

    def burst(self) -> None:
        self._measure("burst", self._next_burst())

    def steady(self) -> None:
        jobs = self._hosts.daily_jobs
        jobs = random.Random(0).sample(
            jobs, min(len(jobs), STEADY_SECONDS * STEADY_RUNS_PER_SECOND)
        )
        first = math.ceil(self._clock.now()) + 60
        timed = [(job, first + it // STEADY_RUNS_PER_SECOND) for it, job in enumerate(jobs)]
        self._hosts.apply([job | {"schedule": f"{_utc(at):%S %M %H} * * *"} for job, at in timed])
        self._measure("steady", {(job["name"], at) for job, at in timed})

    def kill_leader(self) -> None:
        self._kill_twice("kill-leader", 1)

    def kill_all(self) -> None:
        self._kill_twice("kill-all", len(self._hosts.nodes))

    def outage(self) -> None:
        """Make the burst's jobs due every minute while all members are down, and once afterwards."""
        hosts, figures = self._hosts, self._figures["outage"]
        first = self._next_burst_time()
        times = [first + 60 * it for it in range(OUTAGE_MINUTES + 1)]
        schedule = f"{_utc(first):%M}-{_utc(times[-1]):%M %H} * * *"
        hosts.apply([job | {"schedule": schedule} for job in hosts.burst_jobs])
        self._approach(first - LEAD_SECONDS)
        _kill(hosts.nodes)
        resigned = self._resignations()
        self._clock.skip_to(times[-1] - 45)
        began = time.monotonic()
        hosts.start_nodes()
        hosts.wait_ready()
        figures["ready"] = time.monotonic() - began
        term, early = hosts.status()["term"], self._resignations() - resigned
        self._wait_for_runs(times[-1], math.inf)
        figures["elections"] = early + hosts.status()["term"] - term
        due: Due = {(job["name"], at) for job in hosts.burst_jobs for at in times}
        self._account("outage", due, must_start_from=times[-1])

    def _measure(self, phase: str, due: Due) -> None:
        hosts, figures = self._hosts, self._figures[phase]
        times = [at for _, at in due]
        meter, before = Meter(hosts), hosts.status()
        with profiled(hosts, self._profiles, phase):
            self._approach(min(times))
            meter.reset()
            self._wait_for_runs(max(times), len(due))
            memory = self._memory()
            time.sleep(DEFERRED_SECONDS - 1)
            self._wait_for_writes(meter)
            used = meter.read()
        if started := hosts.counts()["started"]:
            for name, amount in used.items():
                idle = self._figures["idle"][name] * used["seconds"] if name.endswith("_ms") else 0
                figures[name] = (amount - idle) / started
            figures["gross_leader_ms"] = used["leader_ms"] / started
            figures["commands"] = (
                hosts.status()["commit_index"] - before["commit_index"]
            ) / started
        figures["memory"] = max(memory, self._memory())
        figures["elections"] = hosts.status()["term"] - before["term"]
        self._account(phase, due)

    def _kill_twice(self, phase: str, count: int) -> None:
        """Kill members during one burst's claims and the next one's results. Keep the worse figures."""
        figures = self._figures[phase]
        self._kill_in_burst(phase, count, finished_share=0)
        first = figures.copy()
        figures.clear()
        self._kill_in_burst(phase, count, finished_share=0.25)
        figures |= {name: max(it, figures.get(name, it)) for name, it in first.items()}

    def _kill_in_burst(self, phase: str, count: int, *, finished_share: float) -> None:
        hosts, due, at = self._hosts, self._next_burst(), self._next_burst_time()
        victims = hosts.leader_first()[:count]
        self._approach(at)
        self._clock.sleep_until(at - CLAIMING_SECONDS)
        while (counts := hosts.counts())["finished"] < len(due) * finished_share:
            assert self._clock.now() < at + self._patience_seconds, f"the burst stalled: {counts}"
            time.sleep(0.02)
        _kill(victims)
        progress(f"  killed {self._clock.now() - at:.1f} s into the burst: {dict(counts)}")
        hosts.start_nodes()
        hosts.wait_ready()
        self._wait_for_runs(at, len(due))
        time.sleep(LEAD_SECONDS)  # for a run that starts twice
        self._account(phase, due)

    def _next_burst_time(self) -> float:
        return (self._clock.now() // BURST_PERIOD_SECONDS + 1) * BURST_PERIOD_SECONDS

    def _next_burst(self) -> Due:
        at = self._next_burst_time()
        return {(job["name"], at) for job in self._hosts.burst_jobs}

    def _approach(self, instant: float) -> None:
        """Skip the wait, but leave the members time to notice that."""
        self._clock.skip_to(max(self._clock.now(), instant - 2 * LEAD_SECONDS))
        self._clock.sleep_until(instant - LEAD_SECONDS)
        self._hosts.take_observed()

    def _wait_for_runs(self, last_due: float, expected: float) -> None:
        """Ask the members only if the workers see no progress, because a request costs CPU time."""
        self._clock.sleep_until(last_due)
        previous, check_at = None, last_due
        while (counts := self._hosts.counts())["finished"] < expected:
            if self._clock.now() > last_due + self._patience_seconds:
                progress(f"  GAVE UP after {self._patience_seconds:.0f} s: {dict(counts)}")
                return
            if self._clock.now() >= check_at:
                is_stalled = counts == previous and counts["started"] == counts["finished"]
                if is_stalled and self._has_no_work():
                    return
                if previous is not None:
                    progress(f"  {dict(counts)}")
                previous, check_at = counts, self._clock.now() + STALLED_SECONDS
            time.sleep(0.5)

    def _has_no_work(self) -> bool:
        before = self._hosts.status()["commit_index"]
        time.sleep(2)
        status = self._hosts.status()
        return bool(
            status["leader"] and status["commit_index"] == before and not status["open_runs"]
        )

    def _wait_for_writes(self, meter: Meter) -> None:
        for _ in range(30):
            before = meter.read()["wchar_kb"]
            time.sleep(1)
            if meter.read()["wchar_kb"] - before < QUIET_KB_PER_SECOND:
                return
        progress("  the members are still writing")

    def _account(self, phase: str, due: Due, must_start_from: float = 0) -> None:
        figures, observed = self._figures[phase], self._hosts.take_observed()
        starts = [it for it in observed.starts if it[2] >= must_start_from]
        unstarted = {it for it in due if it[1] >= must_start_from} - {it[1:3] for it in starts}
        figures["unstarted"] = len(unstarted)
        figures["dropped"] = observed.reconnections
        figures["lag"] = observed.lag_seconds
        if delays := [began - at for _, _, at, began in starts]:
            figures["median_start"] = statistics.median(delays)
            figures["last_start"] = max(delays)
            now = self._clock.now()
            figures["last_result"] = max(
                observed.results.get(run, now) - at for run, _, at, _ in starts
            )
        figures["unfinished"] = sum(run not in observed.results for run, *_ in observed.starts)
        progress("  checking records and logs")
        figures["faults"] = count_faults(self._hosts, due, observed)

    def _memory(self) -> float:
        return max(footprint(it.process.pid).own_mib for it in self._hosts.nodes)

    def _resignations(self) -> int:
        """Count them in the logs, because a stalled member does not respond."""
        return sum(it.log.read_text().count("gave up leadership") for it in self._hosts.nodes)


def _kill(members: list[FleetNode]) -> None:
    for node in members:
        node.signal(signal.SIGKILL)
    for node in members:
        node.process.wait()


def _utc(instant: float) -> datetime:
    return datetime.fromtimestamp(instant, UTC)
