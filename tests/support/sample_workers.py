"""Workers for an `Office`: they join and report as real ones do, without a process."""

import msgspec
from builders import node, vitals
from sample_services import ADMIN

from croncord.domain.feature_level import LEVEL
from croncord.domain.fields import read_fields
from croncord.features.secrets.operations import SecretDefinition
from croncord.node.vault import SecretVault
from croncord.operations.join_tokens import JoinTokenCreation, NewJoinToken
from croncord.protocol.vitals import NodeReport
from croncord.service.cluster.worker_keys import WorkerKeys
from croncord.state.cluster.join_tokens import AdmitNode
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.workers import ConfirmWorkerKey, IssueWorkerKey

OFFICE_SECRET = b"the cluster secret"


def _new_key(office, name, secret):
    return WorkerKeys(office.replica, SecretVault(secret), office.clock.now).generate(name)


async def introduce(office, name, *, disk="", **labels):
    """Have a worker report its labels. One that was not admitted uses the cluster secret."""
    now = office.clock.now()
    worker = node(
        name,
        role="worker",
        http="",
        raft="",
        labels=labels,
        disk=disk or f"disk of {name}",
        version="0.2.0",
        level=LEVEL,
        joined_at=now,
        changed_at=now,
    )
    await office.do(PutNode(at=now, by=f"node:{name}", node=worker))


async def join(office, name, *, disk="", **token_fields):
    """Admit a worker with a new join token, and return the token's id."""
    body = read_fields(NewJoinToken, {"role": "worker", **token_fields})
    token = await office.services.join_tokens.create(ADMIN, JoinTokenCreation(body=body))
    await office.do(
        AdmitNode(
            at=office.clock.now(),
            name=name,
            http="",
            raft="",
            role="worker",
            token_id=token.id,
            request_sha256=name,
            key=_new_key(office, name, OFFICE_SECRET),
        )
    )
    await introduce(office, name, disk=disk)
    return token.id


async def exchange_secret_for_key(office, name, secret=OFFICE_SECRET):
    """Give a key to a worker that has used that cluster secret."""
    key, now = _new_key(office, name, secret), office.clock.now()
    await office.do(IssueWorkerKey(at=now, name=name, key=key))
    await office.do(ConfirmWorkerKey(at=now, name=name, key=key.id))


def report_secret_file(office, name):
    """Have a worker report that it can read the cluster secret."""
    own = msgspec.structs.replace(vitals(name, office.clock.now()), has_cluster_secret=True)
    office.node_reports = (NodeReport(vitals=own, age_seconds=0, clock_offset_ms=0),)


async def send_secret(office, name, secret):
    """Start a run with that secret on a worker."""
    await office.secrets.put(ADMIN, SecretDefinition(secret=secret, body={"value": "long enough"}))
    job = await office.job(f"job {len(office.replica.state.jobs)}", secrets=[secret])
    await office.launch((await office.run(job.name)).id, node=name)
