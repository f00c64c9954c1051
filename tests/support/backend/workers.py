"""Workers for a `Backend`: they join and report as real ones do, without a process."""

import msgspec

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
from tests.support.backend.services import ADMIN, VERSION
from tests.support.builders import node, vitals

BACKEND_SECRET = b"the cluster secret"


def _new_key(backend, name, secret):
    return WorkerKeys(backend.replica, SecretVault(secret), backend.clock.now).generate(name)


async def introduce(backend, name, *, disk="", **labels):
    """Have a worker report its labels. One that was not admitted uses the cluster secret."""
    now = backend.clock.now()
    worker = node(
        name,
        role="worker",
        http="",
        raft="",
        labels=labels,
        disk=disk or f"disk of {name}",
        version=VERSION,
        level=LEVEL,
        joined_at=now,
        changed_at=now,
    )
    await backend.do(PutNode(at=now, by=f"node:{name}", node=worker))


async def join(backend, name, *, disk="", **token_fields):
    """Admit a worker with a new join token, and return the token's id."""
    body = read_fields(NewJoinToken, {"role": "worker", **token_fields})
    token = await backend.services.join_tokens.create(ADMIN, JoinTokenCreation(body=body))
    await backend.do(
        AdmitNode(
            at=backend.clock.now(),
            name=name,
            http="",
            raft="",
            role="worker",
            token_id=token.id,
            request_sha256=name,
            key=_new_key(backend, name, BACKEND_SECRET),
        )
    )
    await introduce(backend, name, disk=disk)
    return token.id


async def exchange_secret_for_key(backend, name, secret=BACKEND_SECRET):
    """Give a key to a worker that has used that cluster secret."""
    key, now = _new_key(backend, name, secret), backend.clock.now()
    await backend.do(IssueWorkerKey(at=now, name=name, key=key))
    await backend.do(ConfirmWorkerKey(at=now, name=name, key=key.id))


def report_secret_file(backend, name):
    """Have a worker report that it can read the cluster secret."""
    own = msgspec.structs.replace(vitals(name, backend.clock.now()), has_cluster_secret=True)
    backend.node_reports = (NodeReport(vitals=own, age_seconds=0, clock_offset_ms=0),)


async def send_secret(backend, name, secret):
    """Start a run with that secret on a worker."""
    await backend.secrets.put(ADMIN, SecretDefinition(secret=secret, body={"value": "long enough"}))
    job = await backend.job(f"job {len(backend.replica.state.jobs)}", secrets=[secret])
    await backend.launch((await backend.run(job.name)).id, node=name)
