"""The parts of an imported or adopted job that can run code, and that its host did not define."""

import shlex
from typing import Final

from croncord.domain.model import JobSpec

CODE_FIELDS: Final = (
    *("script", "environment", "parameters", "working_directory", "container", "umask"),
)
"""An editor of one of these fields can act as the job's user."""
_DEFAULTS: Final = JobSpec(name="", script="")


def own_code(spec: JobSpec, of_host: JobSpec) -> list[str]:
    """Return the `CODE_FIELDS` in which a job has something that its host's definition lacks."""
    found = []
    for name in CODE_FIELDS:
        value = getattr(spec, name)
        if name == "environment":
            is_own = not value.items() <= of_host.environment.items()
        else:
            is_own = value not in (getattr(of_host, name), getattr(_DEFAULTS, name))
        if is_own:
            found.append(name)
    return found


def import_refusal(now: JobSpec, updated: JobSpec, of_host: JobSpec) -> str:
    """Return why a repeated import must not save `updated`; empty if it may.

    Grants limit a job's user and labels. The import must not take an editor's code past either.
    """
    fields = own_code(updated, of_host)
    if not fields:
        return ""
    edited = f"the job {now.name} has its own {', '.join(fields)}, which this import would"
    name = shlex.quote(now.name)
    review = f"review that with `croncord job show {name}` and `croncord job versions {name}`"
    if updated.user != now.user:
        user = updated.user or "the daemon's user"
        edit = f"croncord job edit {name} --user {shlex.quote(updated.user)}"
        return f"{edited} run as {user}; {review}, then undo the edit or run `{edit}`"
    if not now.target.labels.items() <= updated.target.labels.items():
        return (
            f"{edited} run on other nodes; {review}, then undo the edit or change the job's target"
        )
    return ""
