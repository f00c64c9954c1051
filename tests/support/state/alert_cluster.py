"""A cluster state with one default channel, whose leader checks for time-based alerts."""

from datetime import timedelta

import msgspec

from croncord.domain.model import Dependency
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.domain.notifications.text import headline
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines
from croncord.features.notifications.notifier import alarms
from croncord.state.jobs import PauseJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.runs.endings import end_run
from croncord.state.runs.starting import new_run
from tests.support.builders import NOON, Cluster
from tests.support.state.snapshots import through_snapshot


def after(*names, on="success"):
    return tuple(Dependency(job=name, on=on) for name in names)


class AlertCluster(Cluster):
    """Notifications stay queued, so a test can read all of them."""

    def __init__(self, **settings):
        super().__init__()
        self.deadlines = Deadlines()
        channel = Channel(
            name="ops", kind="webhook", shown="", updated_at=NOON, updated_by="user:ada"
        )
        self.do(PutChannel(at=self.now, channel=channel))
        rule = NotifySettings(channels=("ops",), **settings)
        self.do(SetNotifySettings(at=self.now, settings=rule))

    def start(self, job, **fields):
        run = self.trigger(job, **fields)
        self.decide()
        self.claim_all()
        return self.state.open_runs[run.id]

    def complete(self, job, state=RunState.SUCCEEDED):
        """End the job's running runs, and start what follows."""
        for run in self.state.runs_of_job(job.id):
            if run.state is RunState.RUNNING:
                self.finish(run, state)
        self.decide()
        self.claim_all()

    def record(self, job, state, reason=None, *, trigger=Trigger.MANUAL, due=None, **fields):
        """Record a run that is created and ends now, whatever the planner would decide."""
        command = PauseJob(at=self.now, job_id=job.id, paused=False)
        run = new_run(
            job,
            command,
            run_id=f"r{len(self.rows):05}",
            nominal_time=due or self.now,
            trigger=trigger,
        )
        run = msgspec.structs.replace(
            run, state=RunState(state), reason=reason, finished_at=self.now, **fields
        )
        self.rows += end_run(self.state, run, command)
        return run

    def look(self):
        """Check once, as the leader does."""
        command = alarms(
            self.state, self.now, Expectations(), self.deadlines, term=self.term, by="node:n1"
        )
        if command is not None:
            self.do(command)
        return command

    def wait(self, minutes):
        for _ in range(minutes):
            self.now += timedelta(minutes=1)
            self.look()

    def restart(self):
        """Continue from a snapshot, under a new leader."""
        self.state = through_snapshot(self.state)
        self.deadlines = Deadlines()
        self.term += 1

    def notifications(self, kind=""):
        return [it.notice for it in self.state.deliveries.values() if kind in ("", it.notice.kind)]

    def kinds(self):
        return [it.kind for it in self.notifications()]

    def headlines(self):
        return [headline(it) for it in self.notifications()]

    def timeline(self):
        """Return the minute and the kind of each notification."""
        return [((it.at - NOON) // timedelta(minutes=1), it.kind) for it in self.notifications()]
