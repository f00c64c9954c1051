"""A cluster whose nodes run different releases, with work going on in it, and people who use it."""

import re
import signal
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path

from croncord import __version__
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.raft.applier import Applier
from croncord.raft.engine.pysyncobj_base import REGULAR
from croncord.raft.journal import LmdbJournal
from croncord.raft.opening import LogOpener
from croncord.raft.snapshotfile import SnapshotFiles
from croncord.state.state import ClusterState
from croncord.upgrades.old_log import read_image
from tests.recording import activity_since_2
from tests.recording.node_of_release import PASSWORD, SMALL_SNAPSHOTS, whole
from tests.recording.replay import differences, tables
from tests.support.nodes.fleet import Fleet, FleetNode, is_active, wait_for
from tests.support.releases import Release
from tests.support.servers.notification_sinks import HttpSink

PATIENCE = 120
OUTPUT = [str(number) for number in range(1, 3001)]
"""What the long script writes once it may end."""
ON_TIME_RUNS = 4
"""So many scheduled runs in a row must start within their own second, in each phase."""
NEEDS_UPGRADE = re.compile(
    r"(?:scheduling failed|could not commit|could not schedule).*This feature needs.*"
)
"""What a leader logs when it plans something that the cluster feature level does not allow."""


def jobs(witness: Path, flag: Path) -> list[dict]:
    """Return the jobs of the cluster. `tick` writes down each launch, `long` ends when it sees the flag."""
    return [
        {"name": "hello", "script": "echo ::output file=x\n"},
        {
            "name": "follows",
            "script": 'test "$CRONCORD_OUTPUT_file" = x\n',
            "after": [{"job": "hello"}],
        },
        {
            "name": "breaks",
            "script": "exit 3\n",
            "retries": {"count": 1, "delay_seconds": 1, "backoff": 2},
        },
        {
            "name": "uses",
            "script": 'test "$DB_PASSWORD" = hunter22\n',
            "secrets": ["DB_PASSWORD"],
        },
        {"name": "hangs", "script": "sleep 600\n", "notify": {"muted": True}},
        {"name": "hourly", "script": "true\n", "schedule": "0 * * * *"},
        {
            "name": "long",
            "script": f"while [ ! -e {flag} ]; do sleep 0.2; done\nseq 1 {len(OUTPUT)}\nexit 7\n",
        },
        {
            "name": "tick",
            "script": f'echo "$CRONCORD_NOMINAL_TIME $EPOCHREALTIME" >> {witness}\n',
            "schedule": "* * * * * *",
            "misfire": {"policy": "run_all"},
        },
    ]


class MixedFleet(Fleet):
    """Three nodes of a release, which are restarted with another one by one.

    Their snapshots are small and many: what one release has computed the other goes on with.
    """

    def __init__(self, directory: Path, release: Release, sink: HttpSink) -> None:
        super().__init__(directory, 3)
        self._witness, self._flag = directory / "witness", directory / "flag"
        self._sink = sink
        self._keys: dict[str, str] = {}
        self._used = 0
        """How many times a node was used."""
        self._failed: set[str] = set()
        """Runs that failed, so that a notice must have come."""
        for node in self.nodes:
            node.release = release
            node.PROGRAM = SMALL_SNAPSHOTS

    def __exit__(self, *error: object) -> None:
        self._flag.touch()  # also after a failure: the long script outlives its node
        super().__exit__(*error)

    def restart(self, node: FleetNode, release: Release | None) -> None:
        """Stop a node as `systemctl restart` does, and start it with a release, or the present code."""
        assert node.stop(PATIENCE) == 0, node.log.read_text()[-2000:]
        node.release = release
        node.start()
        self.wait_ready(PATIENCE)
        version = release.version if release else __version__
        assert node.get("/api/v1/cluster")["version"] == version

    def lead(self, *nodes: FleetNode) -> None:
        """Have one of these nodes lead."""

        def leads() -> bool:
            leader = self.leader()
            if leader not in nodes:
                leader.call("POST", "/api/v1/cluster/transfer-leader", {})
            return leader in nodes

        wait_for(leads, PATIENCE, "another leader")

    def check_on_time(self, *leaders: FleetNode) -> None:
        """Wait until `tick` starts every second, on time, while one of these nodes leads.

        Only scheduled times from now on count, so runs that are made up for later prove nothing. A
        busy machine can break a series; a leader that does not schedule never completes one.
        """
        since = datetime.now(UTC)
        deciders = {f"node:{node.name}" for node in leaders}

        def has_series() -> bool:
            for node in self.alive():
                assert not NEEDS_UPGRADE.findall(node.log.read_text())
            self.lead(*leaders)
            starts = dict(self._launches())
            on_time = {
                due.timestamp()
                for row in self.alive()[0].get("/api/v1/runs?job=tick&limit=20")["items"]
                if (due := datetime.fromisoformat(row["nominal_time"])) > since
                and row["decided_by"] in deciders
                and abs(starts.get(row["nominal_time"], 0) - due.timestamp()) < 1
            }
            return any(all(at + n in on_time for n in range(ON_TIME_RUNS)) for at in on_time)

        wait_for(has_series, PATIENCE, f"runs on time under {sorted(deciders)}")

    def _launches(self) -> list[tuple[str, float]]:
        """Return what the scripts of `tick` wrote: their scheduled time and when they ran."""
        lines = self._witness.read_text().splitlines() if self._witness.exists() else []
        return [(due, float(ran)) for due, ran in map(str.split, lines)]

    def settle(self) -> None:
        """Give the cluster its jobs, people and channels, and have it work."""
        node = self.nodes[0]
        _put(node, "notifications/channels/hook", {"kind": "webhook", "url": self._sink.url})
        _put(node, "notifications/channels/page", {"kind": "email", "to": ["ops@example.com"]})
        _put(node, "notifications/settings", {"channels": ["hook"]})
        _put(node, "secrets/DB_PASSWORD", {"value": "hunter22"})
        _put(node, "calendars/office", {"name": "office", "times": ["00:00-00:01"]})
        node.post("/api/v1/users", {"name": "ada", "role": "viewer", "password": PASSWORD})
        for job in jobs(self._witness, self._flag):
            node.post("/api/v1/jobs", {"overlap": "allow", **job})
        self._settle_channels(node)
        self._long = node.post("/api/v1/jobs/long/run")["id"]
        self.wait_run(self._long, "running")

    def _settle_channels(self, node: FleetNode) -> None:
        body = '{"event": "{event}", "run": {"id": "{run}"}}'
        team = {"kind": "webhook", "url": self._sink.url, "body": body}
        self._keys = activity_since_2.settle(node, team, {"channels": ["hook"]})

    def use(self, *nodes: FleetNode) -> None:
        """Do through each of these nodes what people do, and see that it takes effect."""
        expected: dict[str, tuple[str, int]] = {}
        """State and number of attempts of each run."""
        hanging = []
        for node in nodes:
            self._used += 1
            for job in ("hello", "uses"):
                expected[_run(node, job)] = ("succeeded", 1)
            expected[_run(node, "breaks")] = ("failed", 2)
            hanging.append(_run(node, "hangs"))
            self._backfill(node)
            self._edit(node)
            self._failed.add(activity_since_2.use(self, node, self._keys))
        for node, run_id in zip(nodes, hanging, strict=True):
            self.wait_run(run_id, "running", seconds=PATIENCE)
            node.post(f"/api/v1/runs/{run_id}/kill", {"grace_seconds": 0})
            expected[run_id] = ("killed", 1)
        for run_id, end in expected.items():
            run = self.wait_run(run_id, seconds=PATIENCE)
            assert (run["state"], run["attempt"]) == end, run
        self._failed |= {run_id for run_id, (state, _) in expected.items() if state == "failed"}
        wait_for(self._is_followed, PATIENCE, "what runs after `hello`, and the backfills")

    def _backfill(self, node: FleetNode) -> None:
        """Ask for two runs of a day that was not asked for yet."""
        day = (datetime.now(UTC) - timedelta(days=self._used)).date()
        asked = {"since": f"{day}T00:30:00Z", "until": f"{day}T02:30:00Z", "max_parallel": 2}
        node.post("/api/v1/jobs/hourly/backfill", asked)

    def _is_followed(self) -> bool:
        ended = {name: self._rows(name) for name in ("hello", "follows", "hourly")}
        states = {row["state"] for rows in ended.values() for row in rows}
        assert states <= {"succeeded", "running", "pending"}
        done = Counter(
            (name, row["trigger"] == "backfill")
            for name, rows in ended.items()
            for row in rows
            if row["state"] == "succeeded"
        )
        followed = done["hello", False] == done["follows", False] == self._used
        return followed and done["hourly", True] == 2 * self._used

    def _edit(self, node: FleetNode) -> None:
        """Save a job with all fields, then edit it through another node, and a user and a channel."""
        job = whole(OLDEST_LEVEL) | {"name": f"whole-{self._used}"}
        job["target"] = job["target"] | {"nodes": ["n1", "n2"]}
        node.post("/api/v1/jobs", job)
        other = next(each for each in self.alive() if each is not node)
        _put(other, f"jobs/{job['name']}", job | {"description": node.name, "nice": 7})
        role = ("operator", "viewer")[self._used % 2]
        assert node.call("PATCH", "/api/v1/users/ada", {"role": role}).status == 200
        to = [f"{node.name}-{self._used}@example.com"]
        _put(node, "notifications/channels/page", {"kind": "email", "to": to})
        for each in self.alive():
            saved = each.get(f"/api/v1/jobs/{job['name']}")
            assert (saved["description"], saved["nice"]) == (node.name, 7)
            assert saved["retries"].items() >= job["retries"].items()
            roles = {user["name"]: user["role"] for user in each.get("/api/v1/users")["items"]}
            assert roles["ada"] == role
            channels = each.get("/api/v1/notifications/channels")["items"]
            assert [item["to"] for item in channels if item["name"] == "page"] == [to]

    def _rows(self, job: str, node: FleetNode | None = None) -> list[dict]:
        rows, cursor = [], ""
        while cursor is not None:
            page = (node or self.alive()[0]).get(
                f"/api/v1/runs?job={job}&limit=500&cursor={cursor}"
            )
            rows += page["items"]
            cursor = page["next_cursor"]
        return rows

    def finish(self) -> None:
        """End the long script and the ticks, and see that nothing was lost or done twice."""
        self._flag.touch()
        run = self.wait_run(self._long, seconds=PATIENCE)
        assert (run["state"], run["exit_code"], run["attempt"]) == ("failed", 7, 1)
        for node in self.alive():
            text = node.call("GET", f"/api/v1/runs/{self._long}/log").body.decode()
            assert text.split() == OUTPUT
        self.alive()[0].post("/api/v1/jobs/tick/pause")
        rows = wait_for(self._ended_ticks, PATIENCE, "the last ticks")
        ran = Counter(row["nominal_time"] for row in rows if row["state"] == "succeeded")
        written = Counter(due for due, _ in self._launches())
        assert written == ran
        assert set(written.values()) == {1}
        first, last = (datetime.fromisoformat(it(written)) for it in (min, max))
        assert len(written) == (last - first).total_seconds() + 1, "a tick each second, no gap"
        run_history, *copies = (self._rows("breaks", node) for node in self.alive())
        assert copies == [run_history] * len(copies)
        wait_for(
            lambda: self._failed | {self._long} <= self._notifications(), PATIENCE, "the notices"
        )

    def _ended_ticks(self) -> list[dict] | None:
        rows = self._rows("tick")
        return None if any(map(is_active, rows)) else rows

    def _notifications(self) -> set[str]:
        return {each["run"]["id"] for each in self._sink.payloads() if each["event"] == "failure"}

    def check_states(self) -> None:
        check_states(self.nodes)
        for node in self.nodes:
            assert "CRITICAL" not in node.log.read_text()


def check_states(nodes: list[FleetNode]) -> None:
    """Pull all plugs at once and compare what each node has agreed on, value by value."""
    for node in nodes:
        node.signal(signal.SIGKILL)
    for node in nodes:
        node.process.wait(10)
    first, *others = map(tables, _states(nodes))
    for node, other in zip(nodes[1:], others, strict=True):
        assert [*differences(first, other, node.name)] == []


def _put(node: FleetNode, path: str, body: dict) -> None:
    answer = node.call("PUT", f"/api/v1/{path}", body)
    assert answer.status == 200, (path, answer.body)


def _run(node: FleetNode, job: str) -> str:
    return node.post(f"/api/v1/jobs/{job}/run")["id"]


def _states(nodes: list[FleetNode]) -> list[ClusterState]:
    """Return the states of stopped nodes, all at the newest entry that all of them have."""
    journals = [LmdbJournal(node.data_dir / "raft" / "journal") for node in nodes]
    until = min(journal.last_index for journal in journals)
    found = []
    for node, journal in zip(nodes, journals, strict=True):
        applier = Applier(level=OLDEST_LEVEL)
        opener = LogOpener(applier)
        if stored := SnapshotFiles(node.data_dir / "raft", read_image).load():
            opener.restore(stored[0].index, stored[1])
        for entry, index, _term in journal.entries:
            is_due = applier.applied_index < index <= until and entry[:1] == REGULAR
            if is_due and not opener.apply(index, entry[1:]):
                opener.adopt(index, entry[1:], opener.convert(entry[1:]))
        assert opener.old is None
        journal.close()
        found.append(applier.state)
    return found
