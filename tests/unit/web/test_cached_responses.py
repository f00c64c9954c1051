"""After any change, each reader gets what a node without a cache would send."""

import contextlib
import hashlib
import random
import re
from datetime import timedelta
from difflib import unified_diff

import pytest
from aiohttp.test_utils import TestClient
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import CronCordError
from croncord.features.deleted_jobs.operations import RestoreBody, RestoreRequest
from croncord.features.deleted_jobs.service import DeletedJobService
from croncord.features.saved_views.operations import ViewBody, ViewDefinition
from croncord.operations.failures import FailureChange, FailureSelection
from croncord.operations.nodes import NodeRef
from croncord.protocol.ports import RunFilter
from croncord.service import Caller
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.failures.reading import jobs_with_failures
from croncord.state.runs.kills import RequestKill
from croncord.web.pages.shared import SHARED_SECONDS, SharedPages
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN, PASSWORD, Backend
from tests.support.web.page_client import pages_of

pytestmark = pytest.mark.heavy

TAGS = [[], ["red"], ["blue"], ["red", "blue"]]
USERS = {
    "ada": ("admin", None),
    "bo": ("admin", None),
    "cy": ("viewer", None),
    "di": ("operator", "red"),
    "ed": ("operator", "red"),
    "flo": ("viewer", "red"),
    "gus": ("operator", "blue"),
}
PATHS = [
    *("/", "/?tag=red", "/jobs", "/jobs?sort=next_run", "/runs", "/runs?state=failed"),
    *("/failures", "/schedule", "/workflows", "/nodes", "/jobs/{job}", "/jobs/{job}?days=7"),
    *("/workflows/{job}", "/api/v1/jobs", "/api/v1/jobs?scripts=true", "/api/v1/jobs/{job}"),
    *("/api/v1/runs", "/api/v1/runs?job={job}", "/api/v1/tags", "/api/v1/failures"),
]
_CSRF = re.compile(r'(csrf.token" (?:content|value)=")[^"]*')
_OF_RESULTS = re.compile(r'<svg class="timeline".*?</details>', re.DOTALL)


class Changes:
    """Each method is something that users, nodes or time do."""

    def __init__(self, backend, rng):
        self._backend, self._services, self._rng = backend, backend.services, rng

    def _job(self):
        return self._rng.choice(sorted(job.name for job in self._backend.state.jobs.values()))

    async def _patch(self, **fields):
        await self._services.jobs.patch(ADMIN, self._job(), fields)

    def _running(self):
        return self._rng.sample(running := self._backend.running(), min(1, len(running)))

    def _finished(self):
        runs = sorted(
            self._backend.run_history.page(RunFilter(), limit=9), key=lambda it: it.decided_at
        )
        return self._rng.sample(runs, min(1, len(runs)))

    async def retag(self):
        await self._patch(tags=self._rng.choice(TAGS))

    async def rename(self):
        await self._patch(name=f"job-{self._rng.randrange(1000)}")

    async def edit(self):
        await self._patch(script=f"echo {self._rng.random()}\n")

    async def reschedule(self):
        await self._patch(schedule=self._rng.choice(["@manual", "*/2 * * * *", "0 3 * * *"]))

    async def link(self):
        await self._patch(after=self._rng.choice([[], [self._job()]]))

    async def pause(self):
        jobs = self._services.jobs
        await self._rng.choice([jobs.pause, jobs.resume])(ADMIN, self._job())

    async def delete(self):
        if len(self._backend.state.jobs) > 3:
            await self._services.jobs.delete(ADMIN, self._job(), kill=True)

    async def restore(self):
        body = RestoreBody(jobs=tuple(self._backend.state.deleted_jobs))
        await self._services.get(DeletedJobService).restore(ADMIN, RestoreRequest(body=body))

    async def start(self):
        await self._services.jobs.run(Caller("user:ada", "admin", "::1"), self._job())

    async def end(self):
        for run in self._running():
            state = self._rng.choice(["succeeded", "failed"])
            await self._backend.finish(run.id, state, node=run.node, took=timedelta(seconds=3))

    async def lose(self):
        for run in self._running():
            await self._backend.lose(run.id)

    async def kill(self):
        for run in self._running():
            await self._backend.do(RequestKill(at=self._backend.clock.now(), run_id=run.id))

    async def acknowledge(self):
        for job_id in list(jobs_with_failures(self._backend.state)):
            change = FailureChange(body=FailureSelection(job=job_id))
            await self._services.get(FailureActions).acknowledge(ADMIN, change)

    async def expire_record(self):
        await self._backend.run_history.delete([run.id for run in self._finished()])

    async def copy_record(self):
        runs = (run for run in self._finished() if run.state is RunState.SUCCEEDED)
        self._backend.run_history.put([replace(run, node="n9") for run in runs])

    async def change_calendar(self):
        times = self._rng.choice(["03:00-04:00", "12:00-18:00"])
        await self._backend.put_calendar("quiet", {"times": [times]})

    async def drain(self):
        cluster = self._services.cluster
        await self._rng.choice([cluster.drain, cluster.undrain])(ADMIN, NodeRef(name="n2"))

    async def save_view(self):
        view = ViewDefinition(listing="runs", view="mine", body=ViewBody(query="state=failed"))
        await self._backend.views.put(Caller("user:bo", "admin", "::1"), view)

    async def wait(self):
        await self._backend.clock.advance(self._rng.choice([SHARED_SECONDS + 0.5, 70, 200]))


NAMES = sorted(name for name in vars(Changes) if not name.startswith("_"))


async def fill(backend):
    await backend.put_calendar("quiet", {"times": ["03:00-04:00"]})
    await backend.job("extract", tags=["red"], schedule="*/2 * * * *", calendars=["quiet"])
    await backend.job("load", tags=["blue"], after=["extract"])
    await backend.job("each", tags=["red", "blue"], for_each={"items": [*"ab"]})
    await backend.job("everywhere", tags=["red"], target={"every_node": True})
    await backend.job("guarded", tags=["blue"], approver="operator")
    for _ in range(3):
        await backend.start("extract")
        await backend.end_all()
    await backend.job("broken", tags=["red", "blue"])
    await backend.start("broken")
    await backend.end("broken", "failed")
    cookies = {}
    for name, (role, team) in USERS.items():
        grants = (Grant(role=role, tags=(team,)),) if team else ()
        await backend.add_user(name, "viewer" if team else role, grants=grants)
        cookies[name] = (await backend.services.access.sign_in(name, PASSWORD, "::1"))[1]
    return cookies


@contextlib.asynccontextmanager
async def without_cache(backend, monkeypatch):
    """Serve the same state and history from services that keep and share nothing."""
    plain = Backend(
        backend.replica, backend.run_history, backend.logs, backend.clock, None, backend.audit
    )
    plain.services.cache.bytes_max = 0
    is_shared = SharedPages._is_shared
    monkeypatch.setattr(
        SharedPages,
        "_is_shared",
        lambda self, request: self._services is not plain.services and is_shared(self, request),
    )
    async with TestClient(pages_of(plain)) as client:
        yield client


async def read(client, path, cookie):
    response = await client.get(path, headers={"Cookie": cookie}, allow_redirects=False)
    # The overview's chart of results is documented to lag by up to a minute.
    text = _OF_RESULTS.sub("", _CSRF.sub(r"\1", await response.text()))
    return [str(response.status), *re.split(r"\n|(?<=},)", text)]


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(it, marks=pytest.mark.slow) for it in range(2, 20))]
)
async def test_a_cached_response_equals_an_uncached_one(seed, monkeypatch):
    rng = random.Random(seed)
    async with (
        planner_backend() as backend,
        TestClient(pages_of(backend)) as cached,
        without_cache(backend, monkeypatch) as uncached,
    ):
        cookies, changes = await fill(backend), Changes(backend, rng)
        prefix = "croncord_" + hashlib.sha256(backend.state.cluster_id.encode()).hexdigest()[:8]
        # The same reads follow each change, so that each finds the entries of the time before it.
        job_ids = list(backend.state.jobs)
        reads = [
            (path, rng.choice(job_ids), user, rng.choice(["UTC", "UTC", "Asia%2FTokyo"]))
            for path in PATHS
            for user in rng.sample(list(USERS), 1 if "api" in path else 2)
        ]
        done = []
        for change in rng.sample([*NAMES, *["start", "end"] * 5], len(NAMES) + 10):
            with contextlib.suppress(CronCordError):  # such as a cycle, or nothing to restore
                await getattr(changes, change)()
                done.append(change)
            await backend.schedule()
            for path, job_id, user, zone in reads:
                job = backend.state.jobs.get(job_id)
                url = path.format(job=job.name if job else job_id)
                cookie = f"{prefix}={cookies[user]}; croncord_zone={zone}"
                expected = await read(uncached, url, cookie)
                assert expected[0] in {"200", "404"}, (url, user)
                found = await read(cached, url, cookie)
                diff = "\n".join(unified_diff(expected, found, n=1, lineterm=""))
                assert not diff, f"{url} for {user} after {done}:\n{diff}"
        assert len(done) > len(NAMES)
        assert backend.services.cache.bytes_used > 0
