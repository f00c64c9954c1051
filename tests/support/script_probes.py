"""Scripts that a test controls or observes through files, so that it never depends on their speed."""

import shlex
from datetime import datetime, timedelta
from pathlib import Path

from tests.support.nodes.fleet import Fleet, FleetNode, is_active, wait_for


class Gate:
    """Keeps a script running until the test lets it continue."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.is_closed = f"[ ! -e {shlex.quote(str(path))} ]"
        """A shell condition."""
        self.wait = f"while {self.is_closed}; do sleep 0.1; done"
        """A shell command that returns when the gate is open."""

    def open(self) -> None:
        self._path.touch()


class EverySecond:
    """The job `tick`, which runs every second and appends its scheduled time to a file."""

    def __init__(self, fleet: Fleet, *, condition: str = "true", **fields) -> None:
        """Create the job and wait for its first run. It writes only if the shell `condition` holds."""
        self._fleet = fleet
        self._path = fleet.directory / "witness"
        self._path.write_text("")
        script = f'{condition} && echo "$CRONCORD_NOMINAL_TIME" | tee -a {self._path}\n'
        job = {"name": "tick", "schedule": "* * * * * *", "overlap": "allow", "script": script}
        fleet.alive()[0].post("/api/v1/jobs", job | fields)
        wait_for(self.times, what="the first scheduled run")

    def times(self) -> list[datetime]:
        """Return the scheduled time of each script that has run, oldest first."""
        whole_lines = self._path.read_text().split("\n")[:-1]
        return sorted(map(datetime.fromisoformat, whole_lines))

    def wait_runs(self, count: int, *, after: datetime | None = None) -> None:
        """Wait until so many scripts have run, or so many that were scheduled after that time."""
        wait_for(
            lambda: sum(after is None or time > after for time in self.times()) >= count,
            what=f"{count} scheduled runs ({after=})",
        )

    def pause(self) -> list[dict]:
        """Pause the job, wait until its last run has ended, and return its run records."""
        node = self._fleet.alive()[0]
        node.post("/api/v1/jobs/tick/pause")

        def ended() -> list[dict] | None:
            runs = runs_of(node, "tick")
            return runs if runs[0]["reason"] == "paused" and not any(map(is_active, runs)) else None

        return wait_for(ended, what="the last run before the pause to end")

    def assert_ran_once_each_second(self) -> None:
        """Pause the job. Each second until then has one script run, and one record: on schedule, succeeded."""
        runs = [run for run in self.pause() if run["reason"] != "paused"]
        times = self.times()
        seconds = int((times[-1] - times[0]).total_seconds()) + 1
        expected = [times[0] + timedelta(seconds=n) for n in range(seconds)]
        others = [r for r in runs if (r["state"], r["trigger"]) != ("succeeded", "schedule")]
        assert not others, others
        assert times == expected, f"not run: {set(expected) - set(times)}, run: {times}"
        recorded = sorted(datetime.fromisoformat(run["nominal_time"]) for run in runs)
        assert recorded == expected, f"recorded: {recorded}, run: {times}"


def runs_of(node: FleetNode, job: str) -> list[dict]:
    """Return the run records of a job, newest first."""
    return node.get(f"/api/v1/runs?job={job}&limit=1000")["items"]
