"""The inputs that a workflow step receives from its upstream runs, and any that are missing."""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from croncord.domain.model import JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.node.agent.encrypted_outputs import UnmaskedOutputs, item_credentials, true_outputs
from croncord.protocol.ports import Vault
from croncord.state.state import ClusterState
from croncord.text.credentials import Credential

_NAMED_MAX: Final = 3


class UpstreamInputs:
    """The outputs and results of a step's upstream runs."""

    def __init__(
        self, state: ClusterState, spec: JobSpec, runs: Sequence[Run], vault: Vault | None
    ) -> None:
        self._vault = vault
        self._spec = spec
        self._runs = runs
        self._outputs: dict[str, UnmaskedOutputs] = {}
        self._missing: list[tuple[Run, str]] = []
        for run in runs:
            outputs = true_outputs(
                run, vault, spec.tags, may_be_masked=_may_have_secrets(state, run)
            )
            self._outputs[run.id] = outputs
            for name, cause in run.messages.rejected_outputs.items():
                self.note_missing(run, f"the output {name} was rejected: {cause}")
            for name, cause in outputs.errors.items():
                self.note_missing(run, f"the output {name} {cause}")

    def is_required(self, run: Run) -> bool:
        """Whether the step must not start without all inputs from that run.

        A failure handler or cleanup step must cope with missing inputs in any case, because a
        failed run may not have produced them.
        """
        # After a rename, the run and this version of the job can know the job by different names.
        entries = [it for it in self._spec.after if it.job == run.job] or self._spec.after
        needs_success = not entries or any(it.on == "success" for it in entries)
        return needs_success and run.state is RunState.SUCCEEDED

    def note_missing(self, run: Run, cause: str) -> None:
        self._missing.append((run, cause))

    def missing(self, *, required: bool) -> str:
        """Describe the missing inputs that are required, or those that are not; empty if none."""
        causes: dict[str, list[str]] = {}
        found = [(run, cause) for run, cause in self._missing if self.is_required(run) == required]
        for run, cause in found[:_NAMED_MAX]:
            causes.setdefault(f"upstream run {run.id} of {run.job}", []).append(cause)
        parts = [f"{source}: {'; '.join(texts)}" for source, texts in causes.items()]
        if len(found) > _NAMED_MAX:
            parts.append(f"and {len(found) - _NAMED_MAX} more")
        return "; ".join(parts)

    @property
    def secrets(self) -> tuple[str, ...]:
        """The substrings of the outputs that must be masked, both plain and JSON-escaped."""
        plain = {it for outputs in self._outputs.values() for it in outputs.secrets}
        return tuple(sorted(plain | {msgspec.json.encode(it).decode()[1:-1] for it in plain}))

    def credentials(self, item: str) -> tuple[Credential, ...]:
        """Return the recognized credentials that the outputs and the item pass on."""
        found: list[Credential] = []
        for run in self._runs:
            found += self._outputs[run.id].credentials
            found += item_credentials(run, self._vault, item)
        return tuple(found)

    def variables(self) -> dict[str, str]:
        """Return the outputs as environment variables. The last run wins a name conflict."""
        values: dict[str, str] = {}
        for run in self._runs:
            outputs = self._outputs[run.id]
            for name in (*outputs.errors, *run.messages.rejected_outputs):
                values.pop(name, None)
            values |= outputs.values
        return {f"CRONCORD_OUTPUT_{name}": value for name, value in values.items()}

    def as_json(self, artifacts: Mapping[str, Mapping[str, str]]) -> bytes:
        """Return the content of `$CRONCORD_UPSTREAM_RUNS`. `artifacts` has each run's paths."""
        return msgspec.json.encode(
            [
                _result(run)
                | {"outputs": self._outputs[run.id].values, "artifacts": artifacts.get(run.id, {})}
                for run in self._runs
            ]
        )


def with_newest_names(runs: Sequence[Run]) -> list[Run]:
    """Give the runs of a job that was renamed between them one name, and so one artifact directory."""
    names = {run.job_id: run.job for run in sorted(runs, key=lambda run: run.job_version)}
    return [msgspec.structs.replace(run, job=names[run.job_id]) for run in runs]


def cause_variables(cause: Run) -> dict[str, str]:
    """Return the variables that describe the run that triggered a step."""
    return {
        f"CRONCORD_UPSTREAM_{name.upper()}": "" if value is None else str(value)
        for name, value in _result(cause).items()
    }


def _result(run: Run) -> dict[str, object]:
    return {
        "job": run.job,
        "run_id": run.id,
        "node": run.node or run.target or None,
        "state": run.state,
        "reason": run.reason,
        "exit_code": run.exit_code,
        **({"item": run.item} if run.item else {}),
    }


def _may_have_secrets(state: ClusterState, run: Run) -> bool:
    job = state.job_version(run.job_id, run.job_version)
    # A step can inherit secrets from its upstream runs.
    return job is None or bool(run.upstream or job.spec.secrets or run.secrets)
