"""Re-encrypts secrets between the cluster secret and the session key of one worker process.

A worker gets only the secrets of the attempts that the leader has assigned to it, which are those
that `note_secrets` records. All other encrypted values are removed from its orders. For an external
secret it gets the reference, and reads the value itself.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from croncord.domain.auth.credentials import Secret
from croncord.domain.model import Job
from croncord.domain.runs.record import (
    NO_DETAILS,
    NOTHING_INHERITED,
    PARAMETER_SEAL,
    GivenSecret,
    Messages,
    Run,
)
from croncord.errors import StoreError
from croncord.node.agent.encrypted_outputs import only_for_items, output_label, withheld_unless_for
from croncord.node.vault import SecretVault
from croncord.protocol.ports import Vault
from croncord.protocol.worker import Orders
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import upstream_ids
from croncord.text.script_outputs import IN_ITEMS


class OrderSecrets:
    """Implements `croncord.service.cluster.worker_sessions.SessionCipher`."""

    def __init__(self, cluster: Vault, session_key: bytes) -> None:
        self._cluster = cluster
        self._session = SecretVault(session_key)

    def for_worker(self, orders: Orders, state: ClusterState) -> Orders:
        """Return the orders with the secrets of assigned runs encrypted with the session key."""
        active = [
            (run, job)
            for run in orders.runs
            if run.node == orders.node.name
            and (job := state.job_version(run.job_id, run.job_version)) is not None
        ]
        own = [(run, job) for run, job in active if run.is_assigned_to(orders.node.name)]
        own_ids = {run.id for run, _ in own}
        secrets = []
        for secret in orders.secrets:
            if any(_uses(job, secret) for _, job in own):
                secrets.append(self._secret(secret))
            elif any(_uses(job, secret) for _, job in active):  # `audience` needs its tags
                secrets.append(replace(secret, sealed=b"", key_id="", reference=""))
        readers: dict[str, list[tuple[Run, Job]]] = {}
        for run, job in own:
            for run_id in upstream_ids(run):
                readers.setdefault(run_id, []).append((run, job))
        return replace(
            orders,
            runs=tuple(self._run(run, is_own=run.id in own_ids) for run in orders.runs),
            lost=tuple(self._run(run, is_own=False) for run in orders.lost),
            before=tuple(self._upstream(run, readers.get(run.id, ())) for run in orders.before),
            secrets=tuple(secrets),
        )

    def from_worker(self, command: FinishRuns) -> FinishRuns:
        """Return the results with their outputs re-encrypted with the cluster secret."""
        return replace(command, results=tuple(map(self._result, command.results)))

    def _secret(self, secret: Secret) -> Secret:
        if secret.reference:
            return secret
        sealed = self._to_worker(secret.name, secret.sealed)
        return replace(secret, sealed=sealed, key_id=self._session.key_id)

    def _run(self, run: Run, *, is_own: bool) -> Run:
        if not run.secrets and run.inherited == NOTHING_INHERITED:
            return run
        secrets = tuple(
            GivenSecret(
                name=it.name,
                sealed=self._to_worker(PARAMETER_SEAL + it.name, it.sealed) if is_own else b"",
            )
            for it in run.secrets
        )
        # These are for later steps, which may run on other nodes.
        inherited = replace(run.inherited, values={}, secrets=(), given=None)
        return replace(run, secrets=secrets, inherited=inherited)

    def _upstream(self, run: Run, readers: Sequence[tuple[Run, Job]]) -> Run:
        """Return an upstream run's result, with outputs only if there are direct dependents."""
        messages = Messages()
        if readers:
            sealed = {
                name: self._output(run, name, readers) for name in run.messages.sealed_outputs
            }
            messages = replace(
                run.messages, sealed_outputs=sealed, notices=(), metrics={}, items=()
            )
        run = self._run(run, is_own=False)
        return replace(
            run,
            messages=messages,
            environment={},
            given=None,
            excerpt="",
            error="",
            execution=None,
            attempts=tuple(replace(it, details=NO_DETAILS) for it in run.attempts),
            upstream_members=(),
        )

    def _output(self, run: Run, name: str, readers: Sequence[tuple[Run, Job]]) -> bytes:
        label = output_label(run.id, name)
        try:
            text = self._cluster.open(label, run.messages.sealed_outputs[name])
            if name == IN_ITEMS:
                text = only_for_items(text, [run.item, *(it.item for it, _ in readers)])
            tags = [job.trusted_tags for _, job in readers]
            return self._session.seal(label, withheld_unless_for(text, run, tags))
        except (StoreError, msgspec.DecodeError):
            return b""  # the step does not start, and says which output it cannot decrypt

    def _to_worker(self, name: str, sealed: bytes) -> bytes:
        return _transfer(self._cluster, self._session, name, sealed)

    def _result(self, result: RunResult) -> RunResult:
        if not result.messages.sealed_outputs:
            return result
        sealed = {
            name: _transfer(self._session, self._cluster, output_label(result.run_id, name), value)
            for name, value in result.messages.sealed_outputs.items()
        }
        return replace(result, messages=replace(result.messages, sealed_outputs=sealed))


def _uses(job: Job, secret: Secret) -> bool:
    return secret.name in job.spec.secrets and secret.is_for(job.trusted_tags)


def _transfer(source: Vault, target: Vault, name: str, sealed: bytes) -> bytes:
    try:
        return target.seal(name, source.open(name, sealed))
    except StoreError:
        return b""  # the run that needs it does not start, and says which value it cannot decrypt
