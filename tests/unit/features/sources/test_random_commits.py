"""Random sequences of git operations, pauses and syncs, judged by the runs that the jobs start.

Each script names the job that it belongs to, which the cluster cannot know.
"""

import json
import random
from collections import Counter
from contextlib import suppress
from itertools import count
from typing import NamedTuple

import pytest

from croncord.errors import Conflict, Invalid
from croncord.features.sources.tasks import SourcePoller
from croncord.features.webhooks.service import WebhookService
from tests.plugins.selection import sweep
from tests.support.backend.git_source import GitSource
from tests.support.backend.managed_source import SampleSource
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

SOURCES = ("east", "west")


class File(NamedTuple):
    source: str
    name: str
    script: str
    renamed_from: str = ""

    @property
    def fields(self):
        fields = {"name": self.name, "script": self.script, "schedule": "* * * * *"}
        return fields | ({"renamed_from": self.renamed_from} if self.renamed_from else {})


def identity(script):
    return script.split()[1]


class PlannedSources:
    """Gives the definitions of a commit to the planner, without git."""

    async def open(self, backend, prunes):
        self.sources = {it: await SampleSource.add(backend, it, prune=prunes[it]) for it in SOURCES}
        self.trees = []

    def commit(self, tree):
        self.trees.append(tree)

    async def sync(self, name, index, **options):
        source = self.sources[name]
        files = [it.fields for it in self.trees[index].values() if it.source == name]
        planned = await source.plan(*files, manual=index != -1, **options)
        if planned.plan.errors or planned.held:
            return False
        await source.apply(planned)
        return True


class GitSources:
    """Two sources for the directories of one real repository."""

    async def open(self, backend, prunes):
        await SourcePoller(backend.services).run_once()
        self.sources = {it: GitSource(backend, it) for it in SOURCES}
        self.repository = self.sources["east"].repository
        self.commits, self.files = [], {}
        for name, source in self.sources.items():
            await source.set(repository=self.repository.url, path=name, prune=prunes[name])

    def commit(self, tree):
        files = {f"{it.source}/{it.name}.json": json.dumps(it.fields) for it in tree.values()}
        self.commits.append(self.repository.commit(dict.fromkeys(self.files) | files))
        self.files = files

    async def sync(self, name, index, **options):
        source = self.sources[name]
        if index == -1 and not options:
            return (await source.poll()).state == "synced"
        with suppress(Conflict, Invalid):
            await source.sync(commit=self.commits[index], **options)
            return True
        return False


class Scenario:
    def __init__(self, backend, sources, seed):
        self.backend, self.sources, self.rng = backend, sources, random.Random(seed)
        self.numbers = count()
        self.trees = []
        self.job_ids, self.run_ids, self.paused = {}, {}, set()
        self.seen = set()
        """The names and scripts that the cluster has had."""

    def commit(self, tree):
        self.trees.append(tree)
        self.sources.commit(tree)

    def new_file(self, source):
        key = f"job{next(self.numbers)}"
        return {key: File(source, key, f"echo {key} 0\n")}

    async def start(self):
        await self.sources.open(self.backend, {it: self.rng.random() < 0.5 for it in SOURCES})
        # A commit that leaves a source without jobs is held for another reason.
        tree = {it: File(it, it, f"echo {it} 0\n") for it in SOURCES}
        for source in (*SOURCES, *SOURCES):
            tree |= self.new_file(source)
        self.commit(tree)
        for name in SOURCES:
            assert await self.sync(name)

    def change(self):
        rng, tree, number = self.rng, dict(self.trees[-1]), next(self.numbers)
        last = {key: it for each in self.trees for key, it in each.items() if key not in SOURCES}
        key = rng.choice(sorted(last))
        file = last[key]
        edits = {
            "rename": {"name": f"name{number}", "renamed_from": file.name},
            "rename without saying so": {"name": f"name{number}", "renamed_from": ""},
            "tidy up": {"renamed_from": ""},
            "edit": {"script": f"echo {key} {number}\n"},
            "move": {"source": next(it for it in SOURCES if it != file.source)},
            "restore": {},
        }
        action = rng.choice([*edits, "rename", "revert", "revert", "reset", "remove", "add"])
        if action in edits:
            tree[key] = file._replace(**edits[action])
        elif action == "revert":
            tree = self.trees[-2:][0]
        elif action == "reset":
            tree = rng.choice(self.trees)
        elif action == "remove":
            tree.pop(key, None)
        else:
            tree |= self.new_file(rng.choice(SOURCES))
        self.commit(tree)

    async def sync(self, name, index=-1, **options):
        """Skip a commit in which nothing at all links a definition to its job."""
        for key, file in self.trees[index].items():
            is_linked = file.renamed_from or {file.name, file.script} & self.seen
            if file.source == name and key in self.job_ids and not is_linked:
                return False
        before = self.backend.state.definitions_digest
        is_applied = await self.sources.sync(name, index, **options)
        if self.backend.state.definitions_digest != before:
            await self.check()
        return is_applied

    async def toggle_pause(self):
        jobs = self.backend.services.jobs
        job = self.rng.choice(list(self.backend.state.jobs.values()))
        key = identity(job.spec.script)
        await (jobs.resume if key in self.paused else jobs.pause)(ADMIN, job.id)
        self.paused ^= {key}

    async def check(self):
        backend, state = self.backend, self.backend.state
        for job in state.jobs.values():
            key = identity(job.spec.script)
            if key not in self.job_ids:
                await backend.services.get(WebhookService).create(ADMIN, job.id, {"name": key}, "")
            assert self.job_ids.setdefault(key, job.id) == job.id
            assert [it.name for it in state.addresses[job.id]] == [key]
            assert len(state.versions[job.id]) == job.version or job.version > 20
            assert {it.id for it in backend.runs(job.name)} == self.run_ids.setdefault(key, set())
            self.seen |= {job.name, job.spec.script}
        await backend.wait(60 - backend.clock.now().timestamp() % 60)
        ran = Counter(
            identity(state.job_version(it.job_id, it.job_version).spec.script)
            for it in await backend.end_all()
        )
        existing = {identity(it.spec.script): it for it in state.jobs.values()}
        assert ran == dict.fromkeys(existing.keys() - self.paused, 1)
        for key, job in existing.items():
            self.run_ids[key] = {it.id for it in backend.runs(job.name)}

    async def step(self):
        rng = self.rng
        for _ in range(rng.choice([1, 1, 2, 4])):
            self.change()
        if rng.random() < 0.4:
            await self.toggle_pause()
        if rng.random() < 0.2:
            await self.sync(rng.choice(SOURCES), rng.randrange(len(self.trees)))
        for name in rng.sample(SOURCES, rng.choice([1, 2, 2])):
            await self.sync(name)
        if rng.random() < 0.4:
            await self.catch_up()

    def declare_renames(self):
        """Do what the warning of a held commit advises."""
        state, tree = self.backend.state, dict(self.trees[-1])
        for key, job_id in self.job_ids.items():
            job = state.jobs.get(job_id) or state.deleted_jobs[job_id].job
            if key in tree and tree[key].name != job.name:
                tree[key] = tree[key]._replace(renamed_from=job.name)
        self.commit(tree)

    async def catch_up(self):
        """With all renames declared, what still looks ambiguous is new, so it can be confirmed."""
        self.declare_renames()
        for name in SOURCES:
            if not await self.sync(name):
                assert await self.sync(name, allow_deletes=True, take_over=True)
        tree = self.trees[-1]
        for key, file in tree.items():
            job = await self.backend.services.jobs.get(ADMIN, self.job_ids[key])
            assert (job.name, job.script) == (file.name, file.script)
            assert (job.managed_by.source, job.managed_by.state) == (file.source, "synced")


async def play(sources, seed, steps):
    async with planner_backend() as backend:
        scenario = Scenario(backend, sources, seed)
        await scenario.start()
        for _ in range(steps):
            await scenario.step()
        await scenario.catch_up()
        await scenario.check()


@pytest.mark.heavy
@pytest.mark.parametrize("seed", sweep(range(12)))
async def test_one_job_stays_one_job(seed):
    await play(PlannedSources(), seed, steps=15)


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("seed", [12])
async def test_one_job_stays_one_job_in_a_real_repository(seed):
    await play(GitSources(), seed, steps=10)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12, 300))
async def test_one_job_stays_one_job_with_more_seeds(seed):
    await play(PlannedSources(), seed, steps=25)
