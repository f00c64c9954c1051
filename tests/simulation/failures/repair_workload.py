"""Users who break and edit jobs, and whose repairs fail, are killed and are repeated."""

import random
from datetime import timedelta

from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Messages, Run
from croncord.errors import Conflict, Invalid
from croncord.features.backfills.operations import BackfillCancel
from croncord.operations import failures as ops
from croncord.operations.runs import KillBody, RunKill
from croncord.scheduler.planner import plan
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns, RunResult
from tests.simulation.workflow.checker import Report
from tests.support.backend.planner import PlannerBackend
from tests.support.backend.services import ADMIN

SUCCESS, FAILURE, NOTHING = 0, 1, 3
_JOBS = ("extract", "clean", "load", "publish")
_COMMANDS_MAX = 400
"""For one action, with the decisions that follow it."""
_ACTIONS = {
    "start": 4,
    "end_one": 10,
    "end_all": 12,
    "run_again": 6,
    "retry": 3,
    "rerun_all": 5,
    "kill": 4,
    "acknowledge": 1,
    "backfill": 2,
    "cancel_backfill": 1,
    "edit_target": 2,
    "edit_after": 1,
    "edit_for_each": 1,
    "pause": 1,
    "node_fails": 2,
    "node_returns": 3,
    "move_off_dead_node": 1,
    "rerun_upstream": 2,
}


class EndlessError(Exception):
    """An action does not stop making changes."""


class RepairUsers:
    """Also plays the leader and the nodes, and notes what each script did."""

    def __init__(self, backend: PlannerBackend, seed: int) -> None:
        self.backend, self.services = backend, backend.services
        self.rng = random.Random(f"repairs {seed}")
        self.report = Report()
        self.jobs = _JOBS[: self.rng.choice([1, 2, 2, 3, 3, 4, 4])]
        self.runs: dict[str, Run] = {}
        """In the order of their creation, which unlike their IDs depends on the seed alone."""
        self.exit_codes: dict[str, int] = {}
        self.backfills: list[str] = []
        self.edited_at = self.rewired_at = backend.clock.now()
        """The last change of any of `target`, `for_each` and `after`, and that of the last two."""
        self.trace: list[str] = []
        self._node_waits = backend.facts().node_waits
        self._commands = 0
        self._weights = [
            it * self.rng.choice([0, 1, 1, 2]) if it < 4 else it for it in _ACTIONS.values()
        ]
        self._propose, backend.replica.propose = backend.replica.propose, self._watch

    def require(self, holds: object, rule: str, subject: object) -> None:
        self.report.counts[rule] += 1
        if not holds:
            self.report.violations.append((rule, str(subject)))

    def name(self, run_id: str) -> str:
        run = self.runs[run_id]
        return f"{run.job} #{list(self.runs).index(run_id)} {run.target}{run.item}".strip()

    async def _watch(self, command, **options):
        self._commands += 1
        if self._commands > _COMMANDS_MAX:
            raise EndlessError(type(command).__name__)
        outcome = await self._propose(command, **options)
        changed = (*outcome.rows, *self.backend.state.open_runs.values())
        for run in sorted(changed, key=lambda it: (it.job, it.nominal_time, it.shard_index)):
            known, self.runs[run.id] = self.runs.get(run.id), run
            if known is not None:
                is_same = known.decided_at == run.decided_at
                self.require(is_same, "no run overwrites another's record", self.name(run.id))
            cause = run.rerun_of or run.upstream
            if known is None and cause in self.runs:
                link = "repeats" if run.rerun_of else "follows"
                self.trace.append(f"    {self.name(run.id)} {link} {self.name(cause)}")
            if not run.is_open:
                self.trace.append(f"    {self.name(run.id)} {run.state} {run.reason or ''}")
        return outcome

    async def create_jobs(self) -> None:
        for name in self.jobs:
            await self.backend.job(
                name,
                schedule="@daily" if name == self.jobs[0] else "@manual",
                exit_codes={"nothing": [NOTHING]},
                overlap=self.rng.choice(["skip", "queue_one", "queue_all", "replace", "allow"]),
                recovery=self.rng.choice(["auto"] * 4 + ["any_success", "same_date"]),
            )
            await self.do(self._edit_after, name)
            if self.rng.random() < 0.5:
                await self.do(self.rng.choice([self._edit_target, self._edit_for_each]), name)

    async def act(self) -> None:
        (action,) = self.rng.choices(list(_ACTIONS), self._weights)
        await self.do(getattr(self, f"_{action}"), self.rng.choice(self.jobs))

    async def do(self, action, *arguments) -> None:
        """Make a request, which the cluster may reject, and let the cluster act on it."""
        self._commands = 0
        self.trace.append(f"{action.__name__.strip('_')} {arguments[-1]}")
        await self.backend.clock.advance(1)
        try:
            await action(*arguments)
        except (Conflict, Invalid) as error:
            self.trace.append(f"    rejected: {error}")
        await self._decide()
        await self._claim()

    # The leader and the nodes

    async def _decide(self) -> None:
        while True:
            facts = replace(self.backend.facts(), node_waits=self._node_waits)
            planned = plan(self.backend.state, facts, PlannerTimeouts())
            self._node_waits = planned.node_waits
            if not planned.commands:
                return
            for command in planned.commands:
                await self.backend.replica.propose(command)

    async def _claim(self) -> None:
        now = self.backend.clock.now()
        for run in self._in_state("pending"):
            if run.node and run.node not in self.backend.down and run.due_at <= now:
                claim = Claim(run_id=run.id, attempt=run.attempt)
                await self.backend.do(ClaimRuns(at=now, node=run.node, claims=(claim,)))

    async def _exit(self, run: Run, code: int | None = None) -> None:
        if code is None:
            code = self.rng.choice(
                [SUCCESS] * 3 + [FAILURE] * 2 + [NOTHING] * (2 if run.rerun_of else 0)
            )
        state, now = RunState.FAILED if code else RunState.SUCCEEDED, self.backend.clock.now()
        if run.kill:
            state, code = RunState.KILLED, None
        self.exit_codes[run.id] = code
        result = RunResult(
            run_id=run.id,
            attempt=run.attempt,
            state=state,
            exit_code=code,
            started_at=run.claimed_at,
            finished_at=now,
            messages=Messages(items=self._items()),
        )
        await self.backend.do(FinishRuns(at=now, node=run.node, results=(result,)))

    async def _node_fails(self, _job: str, node: str = "") -> None:
        self.backend.down = self.backend.down or frozenset({node or self.rng.choice(["n2", "n3"])})
        await self._decide()
        for run in self._in_state("running"):
            if run.node in self.backend.down:
                await self.backend.lose(run.id)

    async def _node_returns(self, _job: str) -> None:
        self.backend.down = frozenset()
        await self._decide()
        for run in self._in_state("lost"):
            if self.rng.random() < 0.7:
                await self._exit(run)
            else:
                claim, now = Claim(run_id=run.id, attempt=run.attempt), self.backend.clock.now()
                await self.backend.do(ReconnectRuns(at=now, node=run.node, claims=(claim,)))

    async def _end_one(self, _job: str) -> None:
        for run in self._one_of(self._in_state("running")):
            await self._exit(run)

    async def _end_all(self, _job: str) -> None:
        await self.end_scripts(None)

    async def end_scripts(self, code: int | None) -> None:
        for run in self._in_state("running"):
            await self._exit(run, code)

    async def heal(self) -> None:
        await self.do(self._node_returns, "")
        for job in self.jobs:
            await self.do(self.services.jobs.resume, ADMIN, job)

    # Runs

    async def _start(self, _job: str) -> None:
        inputs = [{}, {}, {"environment": {"REGION": "eu"}}, {"node": "n2"}]
        inputs.append({"business_date": str(self.backend.clock.now().date() - timedelta(days=1))})
        await self.backend.run(self.jobs[0], **self.rng.choice(inputs))

    async def _run_again(self, job: str) -> None:
        for run in self._one_of(self._in_state("succeeded", "failed", "killed", "lost", job=job)):
            await self.services.reruns.rerun(ADMIN, run.id)
            self.report.counts["repeated reruns"] += bool(run.rerun_of)

    async def _rerun_upstream(self, _job: str) -> None:
        """A step has failed, and the user repeats the one before it, which has used up its input."""
        for step in self._one_of([it for it in self._in_state("failed") if it.upstream]):
            rerun = await self.services.reruns.rerun(ADMIN, step.upstream)
            await self._decide()
            await self._claim()
            if self.runs[rerun.id].state == "running":
                await self._exit(self.runs[rerun.id], NOTHING)

    async def _retry(self, job: str) -> None:
        for run in self._one_of(self._in_state("failed", "killed", "missed", "lost", job=job)):
            await self.services.reruns.resume(ADMIN, run.id)

    async def _rerun_all(self, job: str) -> None:
        await self.rerun_failures(job)

    async def rerun_failures(self, job: str) -> list[ops.FailureResult]:
        request = ops.FailureRerun(body=ops.FailureRerunBody(job=job))
        results = (await self.services.get(FailureActions).rerun(ADMIN, request)).results
        for it in results:
            self.trace.append(f"    {self.name(it.run)}: {it.error or 'queued'}")
            if not it.error:
                is_active = self.runs[it.rerun].is_open
                self.require(is_active, "a queued rerun is active", self.name(it.rerun))
        return results

    async def _kill(self, _job: str) -> None:
        for run in self._one_of(self._in_state("pending", "running")):
            body = KillBody(group=bool(run.group) and self.rng.random() < 0.3)
            await self.services.runs.kill(ADMIN, RunKill(run=run.id, body=body))
            self.report.counts["killed reruns"] += bool(run.rerun_of)

    async def _acknowledge(self, job: str) -> None:
        change = ops.FailureChange(body=ops.FailureSelection(job=job))
        await self.services.get(FailureActions).acknowledge(ADMIN, change)

    async def _backfill(self, _job: str) -> None:
        now = self.backend.clock.now()
        backfill = await self.backend.backfills.start(
            ADMIN,
            self.jobs[0],
            since=now - timedelta(days=2),
            until=now,
            fire_dependents=self.rng.random() < 0.7,
        )
        self.backfills.append(backfill.id)

    async def _cancel_backfill(self, _job: str) -> None:
        for run in self._one_of([it for it in self._in_state("pending") if it.backfill]):
            request = BackfillCancel(job=run.job, backfill=run.backfill)
            await self.backend.backfills.cancel(ADMIN, request)

    # Jobs

    async def _pause(self, job: str) -> None:
        is_paused = self.backend.state.job_named(job).spec.paused
        await (self.services.jobs.resume if is_paused else self.services.jobs.pause)(ADMIN, job)

    async def _edit(self, job: str, **fields) -> None:
        self.trace.append(f"    {fields}")
        await self.services.jobs.patch(ADMIN, job, fields)
        self.edited_at = self.backend.clock.now()
        self.report.counts.update(f"edits of {it}" for it in fields if fields[it] and self.runs)

    async def _edit_target(self, job: str) -> None:
        nodes = self.rng.choice([[], ["n2"], ["n3"], ["n2", "n3"]])
        if self.rng.random() < 0.5:
            await self._edit(job, target={"nodes": nodes, "every_node": False}, rollout=None)
        else:
            target = {"nodes": nodes, "every_node": True}
            await self._edit(job, target=target, for_each=None, rollout=self._rollout())

    async def _edit_after(self, job: str) -> None:
        if earlier := self.jobs[: self.jobs.index(job)]:
            names = self.rng.sample(earlier, min(len(earlier), self.rng.randint(1, 2)))
            conditions = ["success"] * 6 + ["always", "failure"]
            after = [{"job": it, "on": self.rng.choice(conditions)} for it in names]
            await self._edit(job, after=after, after_mode=self.rng.choice(["any", "all"]))
            self.rewired_at = self.edited_at

    async def _edit_for_each(self, job: str) -> None:
        after = self.backend.state.job_named(job).spec.after
        lists = [{"from": it.job, "items": []} for it in after]
        for_each = self.rng.choice([None, {"from": "", "items": self._items()}, *lists])
        rollout = for_each and self._rollout()
        await self._edit(job, for_each=for_each, rollout=rollout, target={"every_node": False})
        self.rewired_at = self.edited_at

    async def _move_off_dead_node(self, job: str) -> None:
        """A node dies before it claims a run, and the user gives the job to another one."""
        if self.backend.down:
            return
        target = {"nodes": ["n2"], "every_node": False}
        await self._edit(job, target=target, for_each=None, rollout=None, paused=False)
        await self.backend.run(job)
        await self._decide()
        await self._node_fails(job, "n2")
        await self._edit(job, target={"nodes": ["n3"]})
        for _ in range(40):  # what can run ends, and the queue with it
            await self.do(self.end_scripts, SUCCESS)
            if not self._in_state("running"):
                break
        run = await self.backend.run(job)
        await self._decide()
        await self._claim()
        has_run = any(it.node == "n3" for it in self._in_state("running", job=job))
        self.require(has_run, "a moved job runs on its new node", self.name(run.id))

    def _items(self) -> tuple[str, ...]:
        return self.rng.choice([("a", "b"), ("a", "b"), ("b", "c"), ("a",)])

    def _rollout(self) -> dict | None:
        return self.rng.choice([None, None, {"first": 1}, {"batch": 1, "max_failures": 1}])

    def _in_state(self, *states: str, job: str = "") -> list[Run]:
        return [it for it in self.runs.values() if it.state in states and job in ("", it.job)]

    def _one_of(self, runs: list[Run]) -> list[Run]:
        """Users mostly act on recent runs."""
        return [self.rng.choice(runs[-3:])] if runs else []
