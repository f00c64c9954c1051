"""GitHub and GitLab event payloads: the fields that a run receives, and the webhook's filters."""

from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase
from types import MappingProxyType
from typing import Final, NamedTuple

from croncord.domain.repository_webhook import EVENT_VARIABLES, Forge, RepositoryHook

FORGE_NAMES: Final[Mapping[Forge, str]] = MappingProxyType({"github": "GitHub", "gitlab": "GitLab"})
PAYLOAD_PARAMETER: Final = "WEBHOOK_PAYLOAD"
"""A job that has a file parameter of this name receives the whole payload in it."""
_BRANCHES, _TAGS = "refs/heads/", "refs/tags/"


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

    @property
    def branch(self) -> str:
        """The pushed branch, or the target branch."""
        return self.target_branch or _below(_BRANCHES, self.ref)

    def variables(self) -> dict[str, str]:
        """Return the environment variables that describe the event."""
        tag = _below(_TAGS, self.ref)
        values = (self.event, self.action, self.repository, self.ref, self.branch, tag, self.commit)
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
            return event._replace(ref=_TAGS + _text(payload, "release", "tag_name"))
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
            ref = _TAGS + _text(payload, "tag")
            return event._replace(ref=ref, commit=_text(payload, "commit", "id"))
    return event


def why_ignored(hook: RepositoryHook, event: RepositoryEvent) -> str:
    """Return why the event starts no run; empty if it starts one."""
    if event.event == "ping":
        return "ping received; the URL and the secret are correct"
    name = f"{event.event}.{event.action}" if event.action else event.event
    if not (_matches(event.event, hook.events) or _matches(name, hook.events)):
        return f"the event {name} does not match the event filter ({', '.join(hook.events)})"
    if event.deletes_ref:
        return f"the push deleted {event.ref}"
    refs = [glob if glob.startswith("refs/") else _BRANCHES + glob for glob in hook.branches]
    ref = _BRANCHES + event.branch if event.branch else event.ref
    if refs and not _matches(ref, refs):
        subject = ref or f"the event {name} has no branch, so it"
        return f"{subject} does not match the branch filter ({', '.join(hook.branches)})"
    return ""


def _pushed(event: RepositoryEvent, payload: object, commit: str) -> RepositoryEvent:
    # For an annotated tag, `after` is the ID of the tag object and not that of the commit.
    after = _text(payload, "after")
    return event._replace(
        ref=_text(payload, "ref"), commit=commit or after, deletes_ref=set(after) == {"0"}
    )


def _text(value: object, *path: str) -> str:
    """Return the string or integer at a path of JSON keys; empty if there is none."""
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return str(value) if type(value) in (str, int) else ""


def _below(prefix: str, ref: str) -> str:
    return ref.removeprefix(prefix) if ref.startswith(prefix) else ""


def _matches(text: str, globs: Iterable[str]) -> bool:
    return any(fnmatchcase(text, glob) for glob in globs)
