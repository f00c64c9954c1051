# Replicated state: CONTRIBUTING.md says how to change it.
"""The inputs of runs and test runs, as audit entries record them from feature level 4 on."""

import json
from typing import Final

from croncord.domain.model import Job, JobSpec
from croncord.state.runs.manual import TriggerRun
from croncord.state.workflows.reruns import ContinueFlow

VALUE_CHARACTERS_MAX: Final = 200


def run_inputs(job: Job | None, command: TriggerRun | ContinueFlow) -> str:
    """Describe a run's inputs, with values only for declared non-secret parameters.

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
    """Describe what a test run can access: its user, secrets and nodes."""
    labels = (f"{key}={value}" for key, value in sorted(spec.target.labels.items()))
    return (
        f"as {f'user {spec.user}' if spec.user else 'the daemon user'}; "
        f"secrets {', '.join(spec.secrets) or '(none)'}; "
        f"on {', '.join((*spec.target.nodes, *labels)) or 'any node'}"
    )


def _quoted(value: str) -> str:
    """Quote and truncate one value, so that it cannot forge or displace another."""
    shown = value[:VALUE_CHARACTERS_MAX]
    while len(quoted := json.dumps(shown, ensure_ascii=False)) > VALUE_CHARACTERS_MAX + len('""'):
        shown = shown[: len(shown) * 3 // 4]  # escapes made it longer
    return quoted if shown == value else f"{quoted}… ({len(value)} characters)"
