"""GitHub and GitLab event payloads: the fields that the filters and a run receive."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

from croncord.domain.repository_webhook import EVENT_VARIABLES, Forge

FORGE_NAMES: Final[Mapping[Forge, str]] = MappingProxyType({"github": "GitHub", "gitlab": "GitLab"})
PAYLOAD_PARAMETER: Final = "WEBHOOK_PAYLOAD"
"""A job that has a file parameter of this name receives the whole payload in it."""
BRANCHES: Final = "refs/heads/"
TAGS: Final = "refs/tags/"
_PIPELINES_OF_A_REF: Final = frozenset(
    {"push", "web", "trigger", "schedule", "api", "external", "pipeline", "chat"}
)
"""Values of `source`. A merge request's pipeline can be that of a fork's `main`, and a child
pipeline is only a part of its parent."""


class RepositoryEvent(NamedTuple):
    """One event. A field that the event does not have is empty."""

    event: str = ""
    action: str = ""
    repository: str = ""
    ref: str = ""
    commit: str = ""
    target_branch: str = ""
    """The branch into which a pull request or merge request is to be merged."""
    deletes_ref: bool = False
    result: str = ""
    """The status of a GitLab pipeline, or the conclusion of a GitHub workflow run."""
    workflow: str = ""
    """The file name of a GitHub workflow."""

    @property
    def branch(self) -> str:
        """The pushed branch, or the target branch."""
        return self.target_branch or _below(BRANCHES, self.ref)

    @property
    def result_names(self) -> list[str]:
        """The names by which a filter selects this CI result, the most specific one first."""
        if not self.result:
            return []
        name = f"{self.event}.{self.result}"
        return [f"{name}:{self.workflow}", name] if self.workflow else [name]

    def variables(self) -> dict[str, str]:
        """Return the environment variables that describe the event."""
        tag = _below(TAGS, self.ref)
        action = self.action or self.result
        values = (self.event, action, self.repository, self.ref, self.branch, tag, self.commit)
        return dict(zip(EVENT_VARIABLES, values, strict=True))


def github_event(name: str, payload: object) -> RepositoryEvent:
    event = RepositoryEvent(
        name, _text(payload, "action"), _text(payload, "repository", "full_name")
    )
    match name:
        case "push":
            return _pushed(event, payload, _text(payload, "head_commit", "id"))
        case "pull_request":
            return event._replace(
                ref=f"refs/pull/{_text(payload, 'number')}/head",
                commit=_text(payload, "pull_request", "head", "sha"),
                target_branch=_text(payload, "pull_request", "base", "ref"),
            )
        case "release":
            return event._replace(ref=TAGS + _text(payload, "release", "tag_name"))
        case "workflow_run":
            return _workflow_run(event, payload)
    return event


def gitlab_event(payload: object) -> RepositoryEvent:
    event = RepositoryEvent(
        _text(payload, "object_kind") or _text(payload, "event_name"),
        _text(payload, "object_attributes", "action") or _text(payload, "action"),
        _text(payload, "project", "path_with_namespace"),
    )
    match event.event:
        case "push" | "tag_push":
            return _pushed(event, payload, _text(payload, "checkout_sha"))
        case "merge_request":
            return event._replace(
                ref=f"refs/merge-requests/{_text(payload, 'object_attributes', 'iid')}/head",
                commit=_text(payload, "object_attributes", "last_commit", "id"),
                target_branch=_text(payload, "object_attributes", "target_branch"),
            )
        case "release":
            ref = TAGS + _text(payload, "tag")
            return event._replace(ref=ref, commit=_text(payload, "commit", "id"))
        case "pipeline":
            return _pipeline(event, _value(payload, "object_attributes"))
    return event


def _workflow_run(event: RepositoryEvent, payload: object) -> RepositoryEvent:
    run = _value(payload, "workflow_run")
    if event.action == "completed":  # a repeated run can still carry its earlier conclusion
        event = event._replace(result=_text(run, "conclusion"))
    branch = _text(run, "head_branch")
    origin = _text(run, "head_repository", "full_name")
    # For a pull request, `head_branch` is the proposed branch, which can be a fork's `main`.
    is_proposed = _text(run, "event").startswith("pull_request")
    if branch and origin and origin == event.repository and not is_proposed:
        event = event._replace(ref=BRANCHES + branch)
    path = _text(payload, "workflow", "path")
    return event._replace(commit=_text(run, "head_sha"), workflow=path.rpartition("/")[2])


def _pipeline(event: RepositoryEvent, pipeline: object) -> RepositoryEvent:
    name = _text(pipeline, "ref")
    if name and _text(pipeline, "source") in _PIPELINES_OF_A_REF:
        event = event._replace(ref=(TAGS if _value(pipeline, "tag") else BRANCHES) + name)
    return event._replace(commit=_text(pipeline, "sha"), result=_text(pipeline, "status"))


def _pushed(event: RepositoryEvent, payload: object, commit: str) -> RepositoryEvent:
    # For an annotated tag, `after` is the ID of the tag object and not that of the commit.
    after = _text(payload, "after")
    return event._replace(
        ref=_text(payload, "ref"), commit=commit or after, deletes_ref=set(after) == {"0"}
    )


def _value(value: object, *path: str) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _text(payload: object, *path: str) -> str:
    """Return the string or integer at a path of JSON keys; empty if there is none."""
    value = _value(payload, *path)
    return str(value) if type(value) in (str, int) else ""


def _below(prefix: str, ref: str) -> str:
    return ref.removeprefix(prefix) if ref.startswith(prefix) else ""
