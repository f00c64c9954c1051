"""The services of one member in this process, with data that grows with the number of jobs.

Of 100 jobs, 40 are adopted entries, 20 belong to a git source, 10 form chains of five, 5 follow the
same job, 5 have a run that waits for a lock, and 20 have a pipe that hides a failure. For each 100
jobs, there are also 2 workers, a removed worker, 5 deleted jobs, a secret and a token. Each job has
the runs of three days.

Nothing is scheduled here, so that a read is the only work. No job is due in the next six hours.
"""

import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace
from sample_jobs import DAILY, HOURLY, TEAMS, SampleJob, sample_jobs

from croncord.domain.model import Dependency, Job, JobSpec, Target
from croncord.domain.node_model import RemovedNode
from croncord.domain.runs.lifecycle import RunState
from croncord.features.deleted_jobs.operations import DeletionBody, DeletionRequest
from croncord.features.deleted_jobs.service import DeletedJobService
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.secrets.operations import SecretDefinition
from croncord.operations.job_definition import JobDefinition
from croncord.state.jobs import PutJob

sys.path.append(str(Path(__file__).resolve().parents[2]))  # for `tests.support`

# Found by the line above.
from tests.support.backend.listed_hosts import ListedHosts
from tests.support.backend.managed_source import SampleSource
from tests.support.backend.many_jobs import row
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.backend.services import ADMIN, Backend
from tests.support.builders import put_finished
from tests.support.state.adoption_records import ENTRY, REQUEST, set_adoption

TEAM: Final = TEAMS[0]
"""A limited account is an operator of this tag."""
_UNRELATED: Final = "unrelated"
_DAYS: Final = 3
_ADOPTED, _MANAGED, _CHAINED = range(40), range(40, 60), range(60, 70)
_FOLLOWERS, _QUEUED, _PIPING = range(70, 75), range(75, 80), range(80, 100)
"""The places among each 100 jobs."""
_PIPE: Final = "pg_dump shop | gzip > /backups/shop.gz\n"
_HUB: Final = 90
"""The number of the job that the followers follow. It is in `TEAM`, and fails in an incident."""
_ERRORS: Final = (
    "error: connection refused\n",
    "error: no space left on device\n",
    "error: permission denied for table {job}\n",
)


class BusyBackend:
    def __init__(self, backend: Any, job_count: int) -> None:
        self.backend = backend
        self.tokens: dict[str, str] = {}
        """By account."""
        self.names: dict[str, str] = {}
        """Things that exist, by the name of the variable in a route or command."""
        self._job_count = job_count
        self._state = backend.replica.state
        self._now: datetime = backend.clock.now()
        self._edits = 0

    @classmethod
    async def open(cls, directory: Path, job_count: int, *, has_incident: bool) -> "BusyBackend":
        """In an incident, the last run of every third job has failed."""
        self = cls(await Backend.open(directory), job_count)
        await self._fill(has_incident=has_incident)
        return self

    async def run_unrelated(self) -> None:
        await self.backend.ran(_UNRELATED)
        await self.backend.run_history.flush()

    async def edit_unrelated(self) -> None:
        self._edits += 1
        await self.backend.services.jobs.patch(ADMIN, _UNRELATED, {"script": f": {self._edits}\n"})

    async def _fill(self, *, has_incident: bool) -> None:
        backend = self.backend
        samples = [self._daily(it) for it in sample_jobs(self._job_count * 105 // 100, seed=1)]
        kept, deleted = samples[: self._job_count], samples[self._job_count :]
        workers = self._add_nodes()
        await self._add_settings()
        await backend.job(_UNRELATED, tags=[TEAM])
        await self._add_jobs(samples, workers)
        await self._adopt([self._job(it) for it in kept])
        for first in range(0, len(deleted), 5):
            body = DeletionBody(jobs=tuple(it.name for it in deleted[first : first + 5]))
            await backend.services.get(DeletedJobService).delete(ADMIN, DeletionRequest(body=body))
        await self._add_history(kept)
        failing = kept[::3] if has_incident else []
        for number, job in enumerate(failing):
            await self._fail(job.name, _ERRORS[number % len(_ERRORS)].format(job=job.name))
        for number, job in enumerate(kept):
            if number % 100 in _QUEUED:
                await backend.run(job.name)
        run = await self._run_followers(kept[_HUB].name)
        if has_incident:
            await self._fail(kept[_HUB].name, _ERRORS[0])
        await backend.run_history.flush()
        self.names = {
            "job": kept[_HUB].name,
            "job_id": self._job(kept[_HUB]).id,
            "adopted": kept[0].name,
            "deleted_job": deleted[0].name,
            "run": run,
            "flow": run,
            "node": workers[0],
            "calendar": "holidays",
            "source": "shop",
            "request": REQUEST,
            "user": "eve",
            "tag": TEAM,
            "date": f"{self._now - timedelta(days=1):%Y-%m-%d}",
            "today": f"{self._now:%Y-%m-%d}",
            "version": "1",
        }

    def _daily(self, job: SampleJob) -> SampleJob:
        due = int(self._now.timestamp()) + 6 * HOURLY + job.offset * 7919 % (17 * HOURLY)
        return job._replace(period=DAILY, offset=due % DAILY)

    def _job(self, sample: SampleJob) -> Job:
        job: Job = self._state.job_named(sample.name)
        return job

    def _add_nodes(self) -> list[str]:
        crowd_of_nodes(self.backend, self._job_count // 50, role="worker")
        reports = self.backend.node_reports
        self.backend.node_reports = [replace(it, age_seconds=0.5) for it in reports]
        names = [it.vitals.name for it in reports]
        for name in names:
            self._state.nodes[name] = replace(
                self._state.nodes[name], up=True, draining=False, level=self._state.level
            )
        for number in range(self._job_count // 100):
            removal = RemovedNode(name=f"old-{number}", at=self._now, by=ADMIN.name)
            self._state.removed[f"disk-{number}"] = removal
        return names

    async def _add_settings(self) -> None:
        backend, users = self.backend, self.backend.services.users
        await backend.put_calendar("holidays", {"dates": ["02-29"]})
        await backend.add_user("eve", "viewer")
        chat = {"kind": "slack", "url": "http://127.0.0.1/nothing-is-sent"}
        await backend.notification_service.put_channel(
            ADMIN, ChannelDefinition(channel="chat", body=chat)
        )
        for number in range(self._job_count // 100):
            secret = SecretDefinition(secret=f"PASSWORD_{number}", body={"value": "a password"})
            await backend.secrets.put(ADMIN, secret)
            await users.create_token(ADMIN, {"name": f"token-{number}"})
        grants = [{"role": "operator", "tags": [TEAM], "run_as": ["*"]}]
        limited = await users.create_token(ADMIN, {"name": "limited", "grants": grants})
        self.tokens = {"admin": await backend.add_token("admin"), "limited": limited.token}

    async def _add_jobs(self, samples: list[SampleJob], workers: list[str]) -> None:
        managed, others = [], []
        for number, sample in enumerate(samples):
            spec = replace(next(sample.versions()), **_fields(number, samples, workers))
            if number % 100 in _PIPING:
                spec = replace(spec, script=spec.script.replace("-euo pipefail", "-eu") + _PIPE)
            if number % 100 in _MANAGED and number < self._job_count:
                managed.append(msgspec.to_builtins(JobDefinition.of(spec)))
            else:
                others.append((sample, spec))
        for sample, spec in sorted(others, key=lambda it: it[0] is not samples[_HUB]):
            await self._put(sample, spec)
        source = await SampleSource.add(self.backend)
        await source.apply(await source.plan(*managed))

    async def _put(self, sample: SampleJob, spec: JobSpec) -> None:
        due = datetime.fromtimestamp(sample.last_due(int(self._now.timestamp())) + DAILY, UTC)
        await self.backend.do(
            PutJob(
                at=self._now - timedelta(days=_DAYS),
                by=ADMIN.name,
                job_id=sample.id,
                spec=spec,
                next_due=None if spec.after else due,
            )
        )

    async def _adopt(self, jobs: list[Job]) -> None:
        hosts = ListedHosts(self.backend)
        for job in (it for it in jobs if it.spec.target.nodes):
            (node,) = job.spec.target.nodes
            key = hosts.add(node, f"/opt/bin/{job.spec.name}").partition(":")[2]
            entries = hosts.entries[node]
            entries[key] = replace(entries[key], marker=job.id, is_active=False)
            entry = replace(ENTRY, id=key, line_digest=key, command_digest=key)
            await self.backend.do(
                set_adoption(self._state, job.id, self._now, node=node, entry=entry)
            )

    async def _add_history(self, samples: list[SampleJob]) -> None:
        runs = []
        for sample in samples:
            last = datetime.fromtimestamp(sample.last_due(int(self._now.timestamp())), UTC)
            for age in reversed(range(_DAYS)):
                due = last - timedelta(days=age)
                runs.append(row(self._job(sample), due, RunState.SUCCEEDED, None))
                put_finished(self._state, runs[-1])
        self.backend.run_history.put(runs)

    async def _fail(self, job: str, error: str) -> None:
        run = await self.backend.run(job)
        await self.backend.launch(run.id, node=self._node_for(run.job_id))
        await self.backend.write(run.id, error.encode())
        await self.backend.finish(run.id, "failed", node=self._node_for(run.job_id), excerpt=error)

    def _node_for(self, job_id: str) -> str:
        return next(iter(self._state.jobs[job_id].spec.target.nodes), "n1")

    async def _run_followers(self, hub: str) -> str:
        """Run the job and all that follow it; returns the first run."""
        first: str = await self.backend.ran(hub, b"done\n")
        for run in [it for it in self._state.open_runs.values() if it.flow == first]:
            await self.backend.launch(run.id)
            await self.backend.finish(run.id)
        return first


def _fields(number: int, samples: list[SampleJob], workers: list[str]) -> dict[str, Any]:
    """Return what makes a job one of the kinds."""
    hundred, place = divmod(number, 100)
    if 2 * hundred >= len(workers):  # it will be deleted
        return {}
    if place in _ADOPTED:
        return {"target": Target(nodes=(workers[2 * hundred + place // 20],))}
    if place in _CHAINED and place % 5:
        return {"schedule": ("@manual",), "after": (Dependency(job=samples[number - 1].name),)}
    if place in _FOLLOWERS:
        return {"schedule": ("@manual",), "after": (Dependency(job=samples[_HUB].name),)}
    if place in _QUEUED:
        return {"locks": ("db",)}
    if place in _MANAGED:
        return {"calendars": ("holidays",), "target": Target(labels={"site": "fra"})}
    return {"secrets": (f"PASSWORD_{hundred}",)}
