"""Takes the server through the diary, and records what its scripts, API and channels show."""

# ruff: noqa: T201 - a tool talks to people on standard output

import fcntl
import json
import signal
import time
from collections.abc import Callable, Iterator
from functools import partial
from urllib.parse import quote

from tests.soak.year import jobs
from tests.soak.year.diary import DAY, HOUR, MINUTE, YEAR_DAYS, Diary, Incident, local
from tests.soak.year.resources import measure
from tests.soak.year.server import Server
from tests.soak.year.verdict import Message, Observations, read_activity
from tests.support.waiting import wait_until

AFTERMATH_SECONDS = (20, 45, 2 * MINUTE, 5 * MINUTE, 11 * MINUTE, 20 * MINUTE, 61 * MINUTE)
"""The clock also stops that long after a problem begins or ends, for retries and combined messages."""


class Player:
    def __init__(self, diary: Diary, server: Server, sink) -> None:
        self._diary, self._server, self._node, self._sink = diary, server, server.node, sink
        self._seen = Observations()
        self._activity = server.home / "activity"
        self._began = time.monotonic()

    def play(self) -> Observations:
        self._set_up()
        for instant, action in sorted(self._events(), key=lambda it: it[0]):
            if instant < self._diary.ends:
                self._advance(instant)
                action()
        self._advance(self._diary.ends - MINUTE)
        self._read_history()
        self._read_totals(self._diary.ends)
        self._seen.activity = read_activity(self._activity.read_text())
        return self._seen

    def _set_up(self) -> None:
        self._sink.answer = self._receive
        for name, kind in (("chat", "slack"), ("webhook", "webhook")):
            channel = {"kind": kind, "url": f"{self._sink.url}/{name}", "make_default": True}
            self._node.change("PUT", f"/api/v1/notifications/channels/{name}", channel)
        for job in jobs.JOBS:
            self._node.post("/api/v1/jobs", jobs.definition(job, self._server.home))
        ping = self._node.post(
            "/api/v1/jobs/nas-backup/addresses", {"name": "nas", "purpose": "report"}
        )
        (job,) = (it for it in jobs.JOBS if it.name == "nas-backup")
        self._external_script = jobs.script(job, self._server.home, ping["url"])

    def _receive(self, path: str, _headers, body: bytes):
        channel, now = path.rpartition("/")[2], self._server.now()
        if self._diary.incident(channel, now):
            return 503, {}, b"down"
        self._seen.messages.append(Message(now, channel, json.loads(body)))
        return 200, {}, b"ok"

    def _events(self) -> Iterator[tuple[float, Callable[[], object]]]:
        for incident in self._diary.incidents:
            yield from zip((incident.begins, incident.ends), self._actions(incident), strict=False)
        for run in self._diary.runs:
            if run.job == "nas-backup" and run.attempts:
                yield run.due, partial(self._server.run, self._external_script)
            for attempt in run.attempts:
                yield attempt.starts, partial(self._await_script, run.job, attempt.starts)
            if not run.attempts:
                yield run.due, self._settle
        for problem in self._diary.problems:
            acknowledge = partial(self._node.post, "/api/v1/problems:acknowledge")
            yield problem.acknowledged, partial(acknowledge, {"job": problem.name})
            for seconds in (0, *AFTERMATH_SECONDS):
                yield problem.begins + seconds, self._settle
                yield problem.ends + seconds, self._settle
            reminded_until = min(problem.acknowledged, problem.ends)
            for instant in range(int(problem.begins), int(reminded_until), HOUR):
                yield instant, self._settle
        for day, instant in enumerate(self._diary.inspections):
            yield instant, partial(self._inspect, day)
        # The totals of the first months expire before a longer run ends.
        new_year = self._diary.at(YEAR_DAYS, "00:00")
        yield new_year - MINUTE, partial(self._read_totals, new_year)

    def _actions(self, incident: Incident) -> tuple[Callable[[], object], ...]:
        """Return what begins the incident, and what ends it."""
        server, mirror = self._server, self._server.home / "mirror/uploads"
        pause = {"until": local(incident.ends).isoformat()}
        return {
            "database": (server.stop_database, server.start_database),
            "mirror": (partial(mirror.parent.chmod, 0), partial(mirror.parent.chmod, 0o755)),
            "hang": (
                lambda: server.database.send_signal(signal.SIGSTOP),
                lambda: server.database.send_signal(signal.SIGCONT),
            ),
            "server": (self._node.stop, server.start_cluster),
            "pause": (partial(self._node.post, "/api/v1/jobs/clear-sessions/pause", pause),),
            "crash": (partial(self._crash_during_backup, incident.begins + MINUTE),),
        }.get(incident.kind, ())

    def _crash_during_backup(self, due: float) -> None:
        with (self._server.home / "backup.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the script waits for it
            self._advance(due)
            wait_until(partial(self._script_since, "restic-backup", due), "the backup to start")
            self._node.kill()
            self._server.start_cluster()

    def _advance(self, instant: float) -> None:
        if self._server.now() < instant:
            self._server.skip_to(instant)

    def _settle(self) -> None:
        """Let short timers and deliveries finish, whose timeouts a long skip would trigger."""
        server = self._server

        def is_settled() -> bool:
            server.skip_to(server.now() + 0.2)
            if not any(it.begins <= server.now() < it.ends + DAY for it in self._diary.problems):
                return True
            pending = self._list("notifications?state=pending")
            return all(self._diary.incident(it["channel"], server.now()) for it in pending)

        if self._node.is_alive:
            wait_until(is_settled, "the deliveries")

    def _script_since(self, job: str, instant: float):
        *lines, _being_written = self._activity.read_text().rsplit("\n", 12)[-12:]
        recent = read_activity("\n".join(lines))
        return next((it for it in recent if it.job == job and it.started >= instant - 1), None)

    def _await_script(self, job: str, starts: float) -> None:
        what = f"{job} on {self._diary.label(starts)}"
        wait_until(partial(self._script_since, job, starts), f"the start of {what}")
        if self._diary.incident("hang", starts):
            self._server.skip_to(self._server.now() + jobs.TIMEOUT_SECONDS)
        else:
            wait_until(lambda: self._script_since(job, starts).ended, f"the end of {what}")
        if self._node.is_alive:
            wait_until(self._has_no_runs, f"the result of {what}")
        self._settle()

    def _has_no_runs(self) -> bool:
        self._server.wait_until_idle()
        return not self._list("runs?state=running")

    def _inspect(self, day: int) -> None:
        if not self._node.is_alive:
            return
        self._settle()
        self._seen.problems[self._diary.inspections[day]] = self._list("problems?")
        self._seen.samples[day] = measure(self._node)
        if day % 30 == 29:
            self._read_history()
            print(f"day {day} after {time.monotonic() - self._began:.0f} s", flush=True)

    def _read_history(self) -> None:
        self._seen.histories[self._server.now()] = self._list("runs?skipped=all&limit=100")

    def _read_totals(self, until: float) -> None:
        query = f"totals?since={self._diary.first_day}"
        self._seen.totals[until] = {
            job.name: self._node.get(f"/api/v1/jobs/{job.name}/{query}")["items"]
            for job in jobs.JOBS
        }

    def _list(self, query: str) -> list[dict]:
        page = self._node.get(f"/api/v1/{query}")
        items = page["items"]
        while cursor := page.get("next_cursor"):
            page = self._node.get(f"/api/v1/{query}&cursor={quote(cursor)}")
            items += page["items"]
        return items
