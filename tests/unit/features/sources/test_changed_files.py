"""A sync reads and validates only what a commit changes, and gets the result of a full plan."""

import json
import os
import random
from collections import Counter
from contextlib import ExitStack, suppress
from datetime import timedelta
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec
from croncord.errors import CronCordError
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.sources import commit_reader, planning
from croncord.features.sources.commit_files import CommitFiles
from croncord.features.sources.known_files import KnownFiles
from croncord.features.sources.replanning import CommitMemory
from croncord.features.sources.tasks import SourcePoller
from croncord.jobfiles import tree
from croncord.scheduler.admission import Admission
from croncord.service import patterns
from croncord.service.cache import Cache
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.plans.checking import StepCheck
from croncord.service.plans.comparison import Comparison
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import DrainNode
from croncord.state.plans.draft import DraftState
from tests.support.backend.git_source import GitSource
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

OVERRIDING = ADMIN.overriding("outage")


@pytest.fixture(autouse=True)
def reader_in_this_process(monkeypatch):
    async def parse(parser, data, _what, **_limits):
        request = msgspec.msgpack.decode(data, type=commit_reader.ReadRequest)
        descriptors = tuple(map(os.dup, request.descriptors))
        return parser(msgspec.msgpack.encode(replace(request, descriptors=descriptors)))

    monkeypatch.setattr(planning, "parse_limited", parse)
    monkeypatch.setattr(commit_reader, "report_progress", lambda _place: None)


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        await SourcePoller(it.services).run_once()
        yield it


def counting(owner, name):
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


async def test_commit_of_one_job_reads_and_validates_only_that_job(backend):
    shop = await GitSource(backend).create()
    shop.push(**{f"job{it}": f'schedule = "{it} 3 * * *"' for it in range(30)})
    await shop.poll()
    for _ in range(2):
        backend.services.cache.drop_unused()
        await shop.poll()
    await backend.services.jobs.pause(ADMIN, "job3")
    shop.push(job7="nice = 5")
    with (
        counting(CommitFiles, "read") as read,
        counting(patterns, "read_job_fields") as validate,
        counting(JobWarnings, "allowed_times") as find_times,
        counting(DraftState, "put_job") as copy,
        counting(Admission, "__init__") as admissions,
    ):
        assert (await shop.poll()).state == "synced"
    assert backend.state.job_named("job7").spec.nice == 5
    assert [it.args[1] for it in read.call_args_list] == ["jobs/job7.toml"]
    assert [it.args[0]["name"] for it in validate.call_args_list] == ["job7"]
    assert {it.args[1].name for it in copy.call_args_list} == {"job7"}
    assert (find_times.call_count, admissions.call_count) == (0, 1)


async def test_manual_sync_of_a_commit_outside_the_path_starts_no_parser(backend):
    shop = await GitSource(backend).create()
    await shop.poll()
    commit = shop.repository.commit({"README": "new"})
    with counting(planning, "parse_limited") as parse:
        result = await shop.sync()
    assert ([it.job for it in result.plan.items], parse.call_count) == (["report"], 0)
    assert (await shop.show()).commit == commit


async def test_size_limit_counts_unchanged_files(backend, monkeypatch):
    monkeypatch.setattr(tree, "SIZE_MAX", 1000)
    shop = await GitSource(backend).create()
    shop.push(b=f'description = "{"x" * 500}"')
    assert (await shop.poll()).state == "synced"
    shop.push(a=f'description = "{"x" * 500}"')
    shown = await shop.poll()
    assert shown.state == "failed"
    assert "jobs/b.toml" in shown.message


def without_shortcuts():
    """Validate every job, copy all jobs into the draft, and compute each warning by itself."""
    add, run = Comparison.add, StepCheck.run
    about_nodes, schedule = JobWarnings.about_nodes, JobWarnings._schedule

    async def validating(self, desired, **_):
        await add(self, desired)

    async def copying(self):
        for step in self._comparison.steps:
            self._draft.find(step.job_id)
        return await run(self)

    def with_new_admission(self, spec, old):
        self._admission = None
        return about_nodes(self, spec, old)

    async def searching(self, spec, old):
        found = await schedule(self, spec, old)
        assert found or await self.allowed_times(spec, old, 1)
        return found

    patches = ExitStack()
    patches.enter_context(mock.patch.object(Comparison, "add", validating))
    patches.enter_context(mock.patch.object(StepCheck, "run", copying))
    patches.enter_context(mock.patch.object(JobWarnings, "about_nodes", with_new_admission))
    patches.enter_context(mock.patch.object(JobWarnings, "_schedule", searching))
    return patches


def comparable(planned):
    """Without the random IDs of new jobs."""
    result = planned.result
    names = {it.job_id: it.name for it in result.steps}
    records = [replace(it, job_id=names.get(it.job_id, it.job_id)) for it in result.records]
    changes = [(it.name, it.change, it.spec, it.keeps_paused) for it in result.changes]
    return planned.content, result.plan, result.held, records, changes


class Scenario:
    """Changes a repository and the cluster at random, and compares each plan with a full one."""

    def __init__(self, backend, seed):
        self.backend, self.rng = backend, random.Random(seed)
        self.shop = GitSource(backend)
        self.files = {
            **{f"jobs/{it}.json": [self.job(it)] for it in "abcdef"},
            "jobs/more/two.json": [self.job("g"), self.job("h")],
            "jobs/s.json": [{"name": "s", "tags": ["shop"], "script_file": "../bin/s.sh"}],
            "jobs/t.json": [{"name": "t", "tags": ["shop"], "script_file": "data.yaml"}],
            "bin/s.sh": "echo s",
            "jobs/data.yaml": "just: data",
        }
        self.committed, self.last_good = {}, self.files
        self.seen = Counter()

    def job(self, name):
        rng, now = self.rng, self.backend.clock.now()
        earlier = [it for it in "abcdef" if it < name] or ["s"]
        choices = [
            {"schedule": "0 3 * * *"},
            {"schedule": "0 3 * * *", "calendars": ["off"]},
            {"schedule": "0 * * * *", "end_at": (now + timedelta(hours=5)).isoformat()},
            {"after": rng.sample(earlier, min(2, len(earlier)))},
            {"target": {"nodes": [rng.choice(["n1", "n2", "n9"])]}},
            {"secrets": ["DB"]},
            {"paused": True},
            {"environment": {"A": "$HOME/a"}},
            {"parameters": [{"name": "DAY", "pattern": "[0-9]+", "default": "1"}]},
        ]
        first, second = rng.sample(choices, 2)
        script = f"echo {name} {rng.randrange(3)}"
        return {"name": name, "tags": ["shop"], "script": script} | first | second

    def change_files(self):
        rng, name = self.rng, self.rng.choice("abcdef")
        file, other = f"jobs/{name}.json", rng.choice("abcdefgh")
        edit = {file: [self.job(name)]}
        changes = [
            *[edit] * 6,
            {file: None},
            {file: None, f"jobs/more/{name}.json": self.files.get(file)},
            {file: [self.job(name + "2") | {"renamed_from": name}]},
            {"jobs/more/two.json": [self.job("g"), self.job("h")]},
            {rng.choice(["jobs/0.json", "jobs/z.json"]): [self.job(other)]},
            {file: rng.choice(["{", [self.job(name) | {"nice": 99}]])},
            {"bin/s.sh": rng.choice(["echo 1", "echo 2", None])},
            {"jobs/data.yaml": f"just: {rng.randrange(9)}"},
            {"jobs/t.json": None},
            {"README.md": str(rng.random())},
        ]
        self.files = {key: it for key, it in (self.files | rng.choice(changes)).items() if it}

    async def change_cluster(self):
        rng, backend = self.rng, self.backend
        jobs, name, now = backend.services.jobs, rng.choice("abcdefgh"), backend.clock.now()
        drain = DrainNode(at=now, name=rng.choice(["n1", "n2"]), draining=rng.random() < 0.5)
        settings = [{}, {"tags": ("shop",)}, {"run_as": ("app",)}, {"exclude": ("more",)}]
        changes = [
            lambda: jobs.pause(ADMIN, name),
            lambda: jobs.resume(ADMIN, name),
            lambda: jobs.patch(OVERRIDING, name, {"script": "false"}),
            lambda: jobs.delete(OVERRIDING, name),
            lambda: backend.do(drain),
            lambda: backend.wait(7200),
            lambda: self.put_calendar(rng.choice([(), ("00:00-04:00",)])),
            lambda: self.put_secret(rng.choice([["shop"], ["shop"], ["other"]])),
            lambda: self.shop.set(**{"prune": True, "exclude": ()} | rng.choice(settings)),
        ]
        with suppress(CronCordError):  # such as a job that does not exist now
            await rng.choice(changes)()

    async def put_calendar(self, times):
        calendar = CalendarSpec(name="off", times=times)
        await self.backend.do(PutCalendar(at=self.backend.clock.now(), calendar=calendar))

    async def put_secret(self, tags):
        body = {"value": "long enough", "tags": tags}
        await self.backend.secrets.put(ADMIN, SecretDefinition(secret="DB", body=body))

    async def poll(self):
        texts = {
            key: it if isinstance(it, str) else json.dumps({"jobs": it}, indent=1)
            for key, it in self.files.items()
        }
        self.shop.repository.commit(dict.fromkeys(self.committed) | texts)
        self.committed = texts
        state = (await self.shop.poll()).state
        is_applied = state in ("synced", "drifted")
        self.seen["applied" if is_applied else "rejected"] += 1
        if is_applied:
            self.last_good = self.files
        elif self.rng.random() < 0.8:
            self.files = self.last_good
            await self.shop.set(prune=True, exclude=())

    async def play(self, steps):
        services, plan = self.backend.services, planning.CommitPlanner.plan

        async def compared(planner, source, files, options):
            self.seen["reused"] += bool(KnownFiles(services.cache, source.id, files).unchanged)
            planned = await plan(planner, source, files, options)
            memory = CommitMemory(services.state_client)
            new_leader = planning.CommitPlanner(
                services.plans, services.large_inputs, memory, Cache()
            )
            with without_shortcuts():
                full = await plan(new_leader, source, files, options)
            assert comparable(planned) == comparable(full)
            self.seen["warned"] += any(it.warnings for it in full.result.plan.items)
            return planned

        await self.put_calendar(())
        await self.put_secret(["shop"])
        await self.shop.set(prune=True)
        with mock.patch.object(planning.CommitPlanner, "plan", compared):
            await self.poll()
            for _ in range(steps):
                self.change_files()
                await self.change_cluster()
                await self.poll()


@pytest.mark.full
async def test_random_commits_get_the_result_of_a_full_plan(backend):
    scenario = Scenario(backend, seed=1)
    await scenario.play(steps=25)
    assert min(scenario.seen[it] for it in ("applied", "rejected", "reused", "warned")) >= 3


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2, 42))
async def test_random_commits_get_the_result_of_a_full_plan_with_more_seeds(backend, seed):
    await Scenario(backend, seed).play(steps=40)
