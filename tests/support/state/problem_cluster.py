"""A cluster whose leader reports problems to a chat, a webhook (`ops`) and a pager."""

from collections import defaultdict
from datetime import timedelta

from msgspec.structs import replace

from croncord.domain.auth.credentials import Token
from croncord.domain.notifications.model import Channel
from croncord.domain.notifications.text import headline, text
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import Progress, Report
from croncord.service.problems.listing import ProblemList
from croncord.state.apply import apply
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from tests.support.builders import NOON
from tests.support.state.alert_cluster import AlertCluster

REFUSED = "ERROR: connection refused"


def used_token(now, *, name="ci", age=345, left=20, idle=0):
    """Return an API token. The numbers are days."""
    return Token(
        id=name.encode().hex(),
        name=name,
        role="viewer",
        sha256="",
        created_at=now - timedelta(days=age),
        created_by="",
        expires_at=now + timedelta(days=left),
        last_used_on=f"{now - timedelta(days=idle):%F}",
    )


def _effects(commands):
    fields = ("messages", "reported", "taken_over", "seen", "outdated", "alerts", "closed")
    return {(it, repr(part)) for it in fields for one in commands for part in getattr(one, it)}


class ProblemCluster(AlertCluster):
    """Channels accept what is due, except for those in `rejecting`."""

    def __init__(self):
        super().__init__()
        self.received = defaultdict(list)
        self.rejecting = set()
        self._start_reporter()
        for name, kind in (("chat", "slack"), ("team", "email"), ("pager", "pagerduty")):
            self.channel(name, kind)
        self.configure(channels=("chat", "ops", "pager"))

    def do(self, command):
        """Skip the check of all indexes, which would take most of the time."""
        outcome = apply(self.state, command)
        self.rows += outcome.rows
        return outcome

    def record_of(self, run_id):
        return next((it for it in reversed(self.rows) if it.id == run_id), None)

    def channel(self, name, kind, **fields):
        channel = Channel(name=name, kind=kind, shown="", updated_at=NOON, updated_by="", **fields)
        self.do(PutChannel(at=self.now, channel=channel))

    def configure(self, **fields):
        self.do(SetNotifySettings(at=self.now, settings=replace(self.state.notify_rule, **fields)))

    def job(self, name="job", **fields):
        return self.add_job(name, "@manual", **fields)

    def ends(self, job, state, reason=None, **fields):
        self.now += timedelta(milliseconds=1)
        return self.record(self.state.jobs[job.id], state, reason, **fields)

    def fails(self, job, error=REFUSED, **fields):
        return self.ends(job, "failed", exit_code=1, error=error, excerpt=error, **fields)

    def succeeds(self, job, **fields):
        return self.ends(job, "succeeded", **fields)

    def restart(self):
        super().restart()
        self._start_reporter()

    def _start_reporter(self):
        self.findings = Findings(ProblemList(), self.record_of)
        self._running = Findings(ProblemList(), self.record_of), Progress()

    async def planned(self):
        """Return the commands of a comparison of everything."""
        report = Report(self.state, self.findings, self.now)
        return await report.commands(term=self.term, by="node:n1")

    async def _planned_from_changes(self):
        findings, progress = self._running
        report = Report(self.state, findings, self.now, progress)
        commands = await report.commands(term=self.term, by="node:n1")
        differences = _effects(commands) ^ _effects(await self.planned())
        assert not differences, differences
        return commands

    async def report(self):
        """Do what the leader does, and return the new headlines in the chat."""
        known = len(self.received["chat"])
        self.look()
        for command in await self._planned_from_changes():
            assert self.do(command).refusal is None
        self.deliver()
        return self.heard("chat")[known:] if len(self.received["chat"]) > known else []

    def deliver(self):
        results = []
        for it in self.state.deliveries.values():
            if it.next_at > self.now:
                continue
            error = "HTTP 404" if it.channel in self.rejecting else ""
            result = DeliveryResult(delivery_id=it.id, at=self.now, error=error, reached=True)
            results.append(replace(result, more=it.notice.more))
            if not error:
                self.received[it.channel].append(it.notice)
        if results:
            self.do(RecordDeliveries(at=self.now, term=self.term, results=tuple(results)))

    async def passes(self, minutes, *, step=1):
        """Return the new headlines in the chat, each with its minute since noon."""
        found = []
        for _ in range(minutes // step):
            self.now += timedelta(minutes=step)
            found += [((self.now - NOON) // timedelta(minutes=1), it) for it in await self.report()]
        return found

    def heard(self, channel):
        return [headline(it) for it in self.received[channel]]

    def events(self, channel):
        return [it.kind for it in self.received[channel]]

    def last_text(self, channel="chat"):
        return text(self.received[channel][-1])
