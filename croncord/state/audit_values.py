# Replicated state: CONTRIBUTING.md says how to change it.
"""The inputs of runs and test runs, as audit entries record them from feature level 4 on."""

import json
from typing import Final

from croncord.domain.model import Job, JobSpec
from croncord.state.commands import TriggerRun
from croncord.state.flow_commands import ContinueFlow

VALUE_CHARACTERS_MAX: Final = 200


def run_inputs(job: Job | None, command: TriggerRun | ContinueFlow) -> str:
    """Name the inputs of a run, with values for the parameters that the job declares as not secret.

    Any other variable may hold a secret.
    """
    public = {it.name for it in job.spec.parameters if it.kind != "secret"} if job else set()
    values = command.environment
    inputs = {name: f"{name}={_quoted(values[name])}" for name in values if name in public}
    inputs |= {secret.name: f"{secret.name} (secret)" for secret in command.secrets}
    files = command.given.names if command.given else {}
    inputs |= {name: f"{name}=file {_quoted(file)}" for name, file in files.items()}
    listed = [*(inputs[name] for name in sorted(inputs)), *sorted(values.keys() - inputs.keys())]
    return f"with {', '.join(listed)}" if listed else ""


def trial_access(spec: JobSpec) -> str:
    """Name what a test run has access to: its user, its secrets and its nodes."""
    labels = (f"{key}={value}" for key, value in sorted(spec.target.labels.items()))
    return (
        f"as {f'user {spec.user}' if spec.user else 'the daemon user'}; "
        f"secrets {', '.join(spec.secrets) or '(none)'}; "
        f"on {', '.join((*spec.target.nodes, *labels)) or 'any node'}"
    )


def _quoted(value: str) -> str:
    """Quote a value and shorten it by itself, so that it can neither imitate nor displace another."""
    shown = value[:VALUE_CHARACTERS_MAX]
    while len(quoted := json.dumps(shown, ensure_ascii=False)) > VALUE_CHARACTERS_MAX + len('""'):
        shown = shown[: len(shown) * 3 // 4]  # escapes made it longer
    return quoted if shown == value else f"{quoted}… ({len(value)} characters)"
