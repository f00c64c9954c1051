"""Every repair works: once nodes are up and scripts succeed, the offered actions leave nothing owed.

The services, the planner and the state are real. There is one member, and time advances in steps.

python -m tests.simulation.failures.repair_scenario 7          one seed
python -m tests.simulation.failures.repair_scenario 0 300      300 seeds, starting at 0
"""

import asyncio
import random
import sys
from collections import Counter
from unittest.mock import patch

from msgspec.structs import replace

from croncord.domain.runs.record import Run
from croncord.features.backfills.operations import BackfillQuery
from croncord.features.backfills.tasks import BackfillRecorder
from croncord.operations import failures as ops
from croncord.service.runs.failure_actions import FailureActions
from tests.simulation.failures.repair_workload import NOTHING, SUCCESS, EndlessError, RepairUsers
from tests.simulation.workflow.checker import Report
from tests.simulation.workflow.scenario import main
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.state.snapshots import through_snapshot

_RUN_THE_SOURCE = "run that job instead"
_ACTIONS = 50
_ROUNDS = 12
"""A repair can uncover the next one: a later step, or a rerun that the concurrency policy dropped."""


class Repairs(RepairUsers):
    async def play(self) -> None:
        await self.create_jobs()
        for _ in range(_ACTIONS):
            await self.act()
            if self.report.violations:
                return
            await self._compare_views()
        await self.heal()
        await self._drain()
        await self._empty_the_list()
        await self._compare_views()
        if not self.report.violations:
            await self._complete_workflows()
            await self._empty_the_list()
            await self._compare_views()
        state = self.backend.state
        state.check()
        self.require(through_snapshot(state).digest() == state.digest(), "a snapshot is equal", "")

    async def _drain(self) -> None:
        while self.backend.running():
            await self.do(self.end_scripts, SUCCESS)
        stuck = [self.name(it) for it in self.backend.state.open_runs]
        self.require(not stuck, "every queued run starts", stuck)

    async def _failures(self) -> list[ops.FailureView]:
        return (await self.services.failures.list(ADMIN, ops.FailuresQuery(limit=500))).items

    async def _empty_the_list(self) -> None:
        for _ in range(_ROUNDS):
            failing = {it.job for it in await self._failures()}
            for job in filter(failing.__contains__, self.jobs):
                await self.do(self._repair, job)
                await self._drain()
        left = [self.name(it.run) for it in await self._failures()]
        self.require(not left, "repairs empty the failure list", left)

    async def _repair(self, job: str) -> None:
        """Use *Rerun all*, and follow the advice in its answer."""
        for result in await self.rerun_failures(job):
            if f"`croncord run rerun {result.rerun}`" in result.error:
                self.report.counts["reruns after restoring the input"] += 1
                await self.do(self.services.reruns.rerun, ADMIN, result.rerun)
                if _RUN_THE_SOURCE in self.trace[-1]:
                    await self._run_list_source(self.runs[result.run])
            elif _RUN_THE_SOURCE in result.error:
                await self._run_list_source(self.runs[result.run])
            elif "acknowledge" in result.error and self._is_obsolete(self.runs[result.run]):
                await self._give_up(result.run)
            elif "Open the workflow" in result.error:
                await self._continue_workflow(self.runs[result.run])

    async def _give_up(self, run_id: str) -> None:
        self.report.counts["acknowledged as no longer needed"] += 1
        change = ops.FailureChange(body=ops.FailureSelection(run=run_id))
        await self.services.get(FailureActions).acknowledge(ADMIN, change)

    async def _run_list_source(self, failed: Run) -> None:
        """An edit has made the job a fan-out, and its workflow run has no list for it."""
        job = failed.job
        while source := self.backend.state.job_named(job).spec.for_each.from_job:
            spec = self.backend.state.job_named(job).spec
            # It now gets items only when another job fails, so there is no such work to repeat.
            if spec.after_mode == "all" and any(it.on == "failure" for it in spec.after):
                await self._give_up(failed.id)
                return
            job = source
        day = str(failed.business_date)
        await self.backend.start(job, business_date=day, environment=failed.environment)

    async def _continue_workflow(self, failed: Run) -> None:
        """An earlier step has newer results, and the workflow has stopped before this work."""
        flow = await self.services.flows.get(ADMIN, failed.id)
        if offered := [it for part in flow.parts for it in part.go_on_from]:
            await self.do(self.services.reruns.resume, ADMIN, offered[0])
        elif failed.decided_at < self.edited_at:  # those results were for other nodes or items
            await self.do(self.services.reruns.rerun, ADMIN, flow.parts[0].runs[0].id)

    def _is_obsolete(self, run: Run) -> bool:
        """Whether a user would agree that a step need not run."""
        if self.runs[run.flow_id].decided_at <= self.rewired_at:  # it has other inputs now
            return True
        # It handles a failure that has been repaired: a rollback must not undo the repair.
        upstream = [self.runs[it] for it in run.joined or (run.upstream,) if it]
        return any(
            it.reconnected or it.state != "succeeded" or self._is_obsolete(it) for it in upstream
        )

    async def _complete_workflows(self) -> None:
        """Use *Retry from here* wherever a workflow run offers it."""
        for first in [it for it in self.runs.values() if it.id == it.flow_id]:
            tried: set[str] = set()
            for _ in range(10 * _ROUNDS):
                flow = await self.services.flows.get(ADMIN, first.id)
                offered = [it for part in flow.parts for it in part.go_on_from if it not in tried]
                if not offered:
                    break
                tried.add(offered[0])
                await self.do(self.services.reruns.resume, ADMIN, offered[0])
                await self._drain()
            # An edit can remove the node or the list that a step would need to run again.
            if first.decided_at > self.edited_at:
                subject = f"{self.name(first.id)}: {flow.summary}"
                self.require(flow.outcome != "failed", "retries repair a workflow run", subject)
                if flow.outcome == "succeeded":
                    self._check_steps(first, subject)

    def _check_steps(self, first: Run, subject: str) -> None:
        runs = [it for it in self.runs.values() if it.flow_id == first.id]
        worked = {it.job for it in runs if self.exit_codes.get(it.id) == SUCCESS}
        ran = worked | {it.job for it in runs if self.exit_codes.get(it.id) == NOTHING}
        is_plain = {self.jobs[0]} if first.fire_dependents else set()
        for name in self.jobs[1:]:
            after = self.backend.state.job_named(name).spec.after
            if all(it.on == "success" and it.job in worked & is_plain for it in after):
                is_plain.add(name)
                self.require(
                    name in ran, "a succeeded workflow has run its steps", f"{name}, {subject}"
                )

    async def _compare_views(self) -> None:
        listed = [self.runs[it.run] for it in await self._failures()]
        for run in listed:
            # `max_failures` asks for a success in spite of such a failure.
            is_tolerated = run.turn is not None and (run.turn.max_failures or run.state == "missed")
            if not is_tolerated and not self._is_obsolete(run):
                is_green = self.services.flows.workflow(run.id).state == "succeeded"
                self.require(
                    not is_green, "no workflow succeeds with an owed step", self.name(run.id)
                )
        if self.rng.random() < 0.2:
            await BackfillRecorder(self.services).run_once()
        found = await self.backend.backfills.list_active(ADMIN, BackfillQuery(job=self.jobs[0]))
        for backfill in found.finished:
            self._check_backfill(backfill, listed)

    def _check_backfill(self, backfill, listed: list[Run]) -> None:
        flows = {it.flow_id for it in self.runs.values() if it.backfill == backfill.id}
        own = [it for it in self.runs.values() if it.flow_id in flows]
        subject = f"{self.name(own[0].id)}: {backfill}"
        owed = [it for it in listed if it.flow_id in flows and not self._is_obsolete(it)]
        if backfill.state == "succeeded":
            has_run = all(self._successes(it) for it in own if it.backfill)
            self.require(has_run and not owed, "a succeeded backfill has done its work", subject)
            self.report.counts["repaired backfills"] += any(it.state != "succeeded" for it in own)
        elif not any(it.flow_id in flows for it in listed):
            undone = [it for it in own if not self._is_done(it) or self._lacks_a_step(it)]
            self.require(undone, "a repaired backfill has succeeded", subject)

    def _lacks_a_step(self, run: Run) -> bool:
        """Whether a step that needs its results has not run since, as after an idle rerun."""
        if run.reason == "nothing_to_do" or not self.runs[run.flow_id].fire_dependents:
            return False
        for job in self.backend.state.jobs_after(run.job):
            is_due = any(it.job == run.job and it.on != "failure" for it in job.spec.after)
            is_handler = any(it.on == "failure" for it in job.spec.after)
            if not is_due or (is_handler and job.spec.after_mode == "all"):
                continue
            step = replace(run, job=job.name)
            done = [it for it in self._successes(step) if it.finished_at >= run.finished_at]
            shares = Counter(flow for flow, _ in {(it.flow_id, it.shard_index) for it in done})
            if all(shares[it.flow_id] < it.shard_count for it in done):
                return True
            if all(it.flow_id != run.flow_id for it in done) and self._lacks_a_step(step):
                return True
        return False

    def _successes(self, run: Run) -> list[Run]:
        """Return the runs whose script has succeeded for the same time, or on request for its date."""
        return [
            it
            for it in self.runs.values()
            if it.job == run.job
            and self.exit_codes.get(it.id) in (SUCCESS, NOTHING)
            and (
                it.business_date == run.business_date
                if it.is_date_given
                else it.nominal_time == run.nominal_time
            )
        ]

    def _is_done(self, run: Run) -> bool:
        return any(
            (it.target, it.item) == (run.target, run.item)
            and self.exit_codes[it.id] == SUCCESS
            and it.finished_at >= run.finished_at
            for it in self._successes(run)
        )


def run_seed(seed: int) -> Report:
    """Simulate a seed. A report with violations ends with all that happened."""
    ids = random.Random(f"ids {seed}")
    with patch("secrets.token_bytes", ids.randbytes):
        return asyncio.run(_simulate(seed))


async def _simulate(seed: int) -> Report:
    async with planner_backend() as backend:
        repairs = Repairs(backend, seed)
        try:
            await repairs.play()
        except EndlessError as error:
            repairs.report.violations.append(("every request ends", f"it repeats {error}"))
    if repairs.report.violations:
        repairs.report.violations[1:] = [("trace", "\n".join(repairs.trace))]
    return repairs.report


if __name__ == "__main__":
    sys.exit(main("failures.repair_scenario", run_seed))
