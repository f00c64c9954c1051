"""Records the runs that each command ends, and the failure list after it."""

from croncord.domain.runs.record import Run
from croncord.state.command import Command
from croncord.state.failures import reading
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from tests.simulation.cluster.commit_log import Account
from tests.simulation.cluster.descriptions import seconds
from tests.simulation.cluster.invariants import Found, Watch
from tests.simulation.failures.history import Ending, FailureHistory, Listed, Step
from tests.simulation.workflow.history import DEFAULT_VALUE, PARAMETER


class Recorder(Watch):
    def __init__(self, account: Account, history: FailureHistory) -> None:
        super().__init__(account)
        self._history = history

    def after(self, command: Command, outcome) -> Found:
        is_acknowledgment = isinstance(command, AcknowledgeFailure)
        step = Step(
            time=seconds(command.at),
            endings=[_ending(it) for it in outcome.rows],
            acknowledged={command.run_id: not command.undo} if is_acknowledgment else {},
            active={it.id: it.group for it in self.state.open_runs.values()},
            nodes=frozenset(self.state.nodes),
            listed=self._listed(),
        )
        self._history.steps.append(step)
        self._history.runs |= {it.id: it for it in step.endings}
        return iter(())

    def _listed(self) -> frozenset[Listed]:
        jobs = (self.state.jobs[it] for it in reading.jobs_with_failures(self.state))
        return frozenset(
            Listed(job.name, it.run.id, it.acknowledgment is not None)
            for job in jobs
            for it in reading.failures_of(self.state, job)
        )


def _ending(run: Run) -> Ending:
    files = run.wait.files if run.wait else ()
    return Ending(
        id=run.id,
        job=run.job,
        workflow=run.flow_id,
        target=run.target,
        trigger=str(run.trigger),
        nominal_time=seconds(run.nominal_time),
        state=str(run.state),
        reason=run.reason and str(run.reason),
        attempt=run.attempt,
        ended=seconds(run.finished_at or run.decided_at),
        was_lost=run.state == "lost",
        group=run.group,
        slot=run.item or run.target,
        upstream=run.upstream,
        rerun_of=run.rerun_of,
        business_date=run.business_date,
        created=seconds(run.decided_at),
        wait_ended=seconds(run.wait.ended_at) if run.wait and run.wait.ended_at else None,
        node="" if run.item else run.target,
        item=run.item,
        file="".join(it.met_by for it in files),
        value=run.environment.get(PARAMETER, DEFAULT_VALUE),
        backfill=run.backfill,
    )
