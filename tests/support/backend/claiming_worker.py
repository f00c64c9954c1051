"""A worker with its own key whose messages a test writes, and all that a member sends it."""

from datetime import timedelta

import msgspec

from croncord.domain.auth.credentials import Secret
from croncord.domain.delegation import Entry
from croncord.domain.model import JobSpec, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.node.vault import SecretVault
from croncord.protocol.worker import CatchUp, Orders
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.workers import identity_of
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion, RunResult
from croncord.state.secrets import PutSecret
from tests.support.backend.member_and_worker import DISK, ME, Site
from tests.support.backend.peer_server import SECRET
from tests.support.backend.scripted_runner import Play
from tests.support.waiting import eventually

VAULT = SecretVault(SECRET)


def on(*nodes):
    return Target(nodes=nodes)


def claim_of(run_id, attempt=1):
    return (Claim(run_id=run_id, attempt=attempt),)


class ClaimingWorker(Site):
    """The cluster also has the worker w2. Its time advances only with the commands of the test."""

    def __init__(self, directory, level):
        super().__init__(directory, level)
        self.now = self.clock.now().replace(microsecond=0) - timedelta(minutes=10)
        self.received = []

    async def open(self):
        await super().open()
        self.begin()
        await eventually(lambda: self.secret is None)
        await self.end()
        await self.put_node("w2", "worker", "", disk="d2")
        self._credentials = self.credentials()
        self.session = SecretVault(self._credentials.session_key)
        await self.attach()

    def new_desk(self, name, logs=None):
        sessions = super().new_desk(name, logs)
        sessions.now = lambda: self.now
        return sessions

    def node(self, name, role, http, **more):
        node = super().node(name, role, http, version="0.7.0", **more)
        return msgspec.structs.replace(node, joined_at=self.now)

    async def propose(self, kind, **fields):
        self.now += timedelta(seconds=1)
        outcome = await self.replica.propose(kind(at=self.now, **fields))
        assert outcome.refusal is None
        return outcome

    @property
    def state(self):
        return self.replica.state

    # The cluster

    async def put_secret(self, name, value="first"):
        secret = Secret(
            name=name,
            sealed=VAULT.seal(name, value),
            key_id=VAULT.key_id,
            updated_at=self.now,
            updated_by="",
        )
        await self.propose(PutSecret, secret=secret)

    async def save(self, script, name="sync", **fields):
        """Save a version of a job. Its next scheduled time is far ahead."""
        spec = JobSpec(name=name, script=script, schedule=("@daily",), overlap="allow", **fields)
        await self.propose(PutJob, job_id=name, spec=spec, next_due=self.now + timedelta(days=1))

    async def delegate(self, script, name="sync", node=ME, **fields):
        await self.save(script, name, autonomous=True, **{"target": on(node)} | fields)

    async def start_run(self, job="sync", node=ME):
        run_id = await self.run(Play(), node=node, job=job)
        await self.propose(ClaimRuns, node=node, claims=claim_of(run_id))
        return run_id

    async def lose(self, run_id):
        attempt = self.state.run(run_id).attempt
        lost = Conclusion(
            run_id=run_id, attempt=attempt, state=RunState.LOST, reason=Reason.NODE_DOWN
        )
        await self.propose(ConcludeRuns, term=1, conclusions=(lost,))

    async def support_level(self, level):
        for node in list(self.state.nodes.values()):
            await self.propose(PutNode, node=msgspec.structs.replace(node, level=level))

    # The worker

    async def attach(self, **greeting):
        self.link = await self.connect(
            self._credentials, on_message=self.received.append, **greeting
        )
        await self.catch_up()

    async def catch_up(self):
        await self.link.ask(CatchUp(), type(None))

    async def send(self, kind, **fields):
        return await self.submit(self.link, kind, **fields)

    def own_node(self, **fields):
        return self.node(ME, "worker", "", disk=DISK, **fields)

    def result(self, run_id, state=RunState.SUCCEEDED, attempt=1, **fields):
        return RunResult(
            run_id=run_id, attempt=attempt, state=state, finished_at=self.now, **fields
        )

    def job_report(self, version, job="sync", node=ME, action="started", confirms=0, **fields):
        self.now += timedelta(seconds=1)
        entry = Entry(time=self.now, at=self.now, action=action, job_version=version, **fields)
        return JobReport(
            job_id=job,
            delegation=self.state.delegations.of_job(job)[node].terms.id,
            job_version=confirms,
            until=self.now,
            entries=(entry,),
        )

    async def send_report(self, report):
        decided = await self.send(ReportRuns, node=ME, instance="", member="", reports=(report,))
        assert not decided.code

    async def report(self, version, **fields):
        """Report one scheduled time, and return its record."""
        report = self.job_report(version, **fields)
        await self.send_report(report)
        return self.state.run(report.entries[0].run_id(report.job_id, self._target(report)))

    def _target(self, report):
        return self.state.delegations.of_job(report.job_id)[ME].terms.target

    async def give_up(self, job="sync"):
        """Confirm a recall."""
        report = msgspec.structs.replace(self.job_report(0, job), entries=(), is_final=True)
        await self.send_report(report)

    # What it has received

    def orders(self):
        return [it for it in self.received if isinstance(it, Orders)]

    def scripts(self):
        jobs = [job for it in self.orders() for job in it.jobs]
        jobs += [job for it in self.orders() if it.delegations for job in it.delegations.jobs]
        return {job.spec.script for job in jobs}

    def secrets(self):
        """Return the name and value of each."""
        sent = (secret for it in self.orders() for secret in it.secrets)
        return {(it.name, self.session.open(it.name, it.sealed)) for it in sent if it.sealed}

    def recorded_secrets(self):
        return set(identity_of(self.state, ME).secrets)
