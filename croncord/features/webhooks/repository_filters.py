"""The event and branch filters of a GitHub or GitLab webhook: matching, defaults and checks."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from croncord.domain.repository_webhook import Forge, RepositoryHook
from croncord.errors import FieldError
from croncord.features.webhooks.repository_events import (
    BRANCHES,
    FORGE_NAMES,
    TAGS,
    RepositoryEvent,
)


class _Ci(NamedTuple):
    """The event with which a service reports on its CI."""

    event: str
    example: str
    actions: tuple[str, ...]
    results: tuple[str, ...]
    refs: tuple[str, ...]


_CI: Final[Mapping[Forge, _Ci]] = {
    "github": _Ci(
        "workflow_run",
        "workflow_run.success:ci.yml",
        actions=("requested", "in_progress", "completed"),
        results=(
            *("success", "failure", "cancelled", "timed_out", "skipped", "neutral", "stale"),
            *("action_required", "startup_failure"),
        ),
        refs=(BRANCHES,),
    ),
    "gitlab": _Ci(
        "pipeline",
        "pipeline.success",
        actions=(),
        results=(
            *("success", "failed", "canceled", "skipped", "manual", "scheduled", "created"),
            *("pending", "running", "canceling", "preparing"),
            *("waiting_for_resource", "waiting_for_callback"),
        ),
        refs=(BRANCHES, TAGS),
    ),
}
_REFS: Final[Mapping[Forge, Mapping[str, tuple[str, ...]]]] = {
    "github": {"push": (BRANCHES, TAGS), "pull_request": (BRANCHES,), "release": (TAGS,)},
    "gitlab": {
        "push": (BRANCHES,),
        "tag_push": (TAGS,),
        "merge_request": (BRANCHES,),
        "release": (TAGS,),
    },
}
"""The other events that a branch filter can select, with their kinds of ref."""
_WITHOUT_ACTIONS: Final = ("push", "tag_push")
_OWN_NAMES: Final[Mapping[Forge, Mapping[str, str]]] = {
    "github": {"tag_push": "push", "merge_request": "pull_request", "pipeline": "workflow_run"},
    "gitlab": {"pull_request": "merge_request", "workflow_run": "pipeline"},
}
"""A service's names for the events of the other service."""


def why_ignored(hook: RepositoryHook, event: RepositoryEvent) -> str:
    """Return why the event starts no run; empty if it starts one."""
    if event.event == "ping":
        return "ping received; the URL and the secret are correct"
    name = f"{event.event}.{event.action}" if event.action else event.event
    # A result is never matched by a glob, so that `*` with a branch does not deploy after a failure.
    is_result_named = any(it in hook.events for it in event.result_names)
    shown = next(iter(event.result_names), name)
    if not (is_result_named or _matches(event.event, hook.events) or _matches(name, hook.events)):
        return f"the event {shown} does not match the event filter ({', '.join(hook.events)})"
    if event.deletes_ref:
        return f"the push deleted {event.ref}"
    if hook.branches and event.event == _CI[hook.sender].event and not is_result_named:
        return f"the event {shown} {_needs_result(hook.sender)}"
    ref = BRANCHES + event.branch if event.branch else event.ref
    if hook.branches and not _matches(ref, map(_ref_glob, hook.branches)):
        subject = ref or f"the event {shown} has no branch of this repository, so it"
        return f"{subject} does not match the branch filter ({', '.join(hook.branches)})"
    return ""


def default_events(sender: Forge, branches: Sequence[str]) -> tuple[str, ...]:
    """Return the events for pushes to these branches and tags."""
    kinds = _ref_kinds(branches)
    if sender == "gitlab" and TAGS in kinds:
        return ("push", "tag_push") if BRANCHES in kinds else ("tag_push",)
    return ("push",)


def filter_errors(hook: RepositoryHook) -> list[FieldError]:
    """Return why no delivery can start the job; empty if one can."""
    errors = list(_unmatchable_patterns(hook))
    for field, globs in (("events", hook.events), ("branches", hook.branches)):
        if globs and sum(it.field == field for it in errors) == len(globs):
            return errors
    return []


def filter_warnings(hook: RepositoryHook) -> Iterator[str]:
    """Yield the patterns that select nothing, or more CI events than a deployment expects."""
    for error in _unmatchable_patterns(hook):
        yield f"the pattern {error.message}"
    ci = _CI[hook.sender]
    for glob in hook.events:
        if _event_problem(hook.sender, glob):
            continue
        if _is_result(ci, glob):
            if hook.sender == "github" and ":" not in glob:
                yield f"{glob!r} starts the job for each workflow; to select one, use {glob}:FILE"
        elif glob.partition(".")[0] == ci.event and not hook.branches:
            yield f"{glob!r} starts the job even if CI fails; for a success, use {ci.example}"


def _unmatchable_patterns(hook: RepositoryHook) -> Iterator[FieldError]:
    """Yield the patterns that select no delivery. The services add events, so unknown names pass."""
    wanted = _ref_kinds(hook.branches)
    offered: set[str] = set()
    for glob in hook.events:
        kinds = _event_ref_kinds(hook.sender, glob)
        problem = _event_problem(hook.sender, glob)
        if not problem and wanted and not kinds & wanted:
            problem = _branch_conflict(hook.sender, glob, kinds)
        if problem:
            yield FieldError("events", f"{glob!r} never starts the job: it {problem}")
        else:
            offered |= kinds
    for glob in hook.branches:
        kinds = _ref_kinds([glob])
        if not kinds:
            problem = f"a ref must begin with {BRANCHES} or {TAGS}"
        elif offered and not kinds & offered:  # if none is offered, the events were reported
            problem = f"no event of the filter has a {'tag' if TAGS in kinds else 'branch'}"
            problem += f"; add {default_events(hook.sender, [glob])[0]} to the events"
        else:
            continue
        yield FieldError("branches", f"{glob!r} never starts the job: {problem}")


def _event_problem(sender: Forge, glob: str) -> str:
    ci = _CI[sender]
    name, dot, _ = glob.partition(".")
    if own_name := _OWN_NAMES[sender].get(name):
        return f"is not an event of {FORGE_NAMES[sender]}; use {own_name}"
    if name != name.lower():
        return "has capital letters, and event names have none"
    if name == "ping":
        return "only tests the URL and the secret"
    if dot and name in _WITHOUT_ACTIONS:
        return f"names an action, and {name} has none"
    if dot and name == ci.event:
        actions = (f"{name}.{it}" for it in ci.actions)
        if not (_is_result(ci, glob) or any(fnmatchcase(it, glob) for it in actions)):
            return (
                f"must name a result without wildcards, as in {ci.example}; "
                f"the results are {', '.join(ci.results)}"
            )
    return ""


def _branch_conflict(sender: Forge, glob: str, kinds: set[str]) -> str:
    """Explain why no event that the glob selects can pass the branch filter."""
    ci = _CI[sender]
    if not kinds:
        if glob.partition(".")[0] == ci.event:
            return _needs_result(sender)
        return "has no branch or tag; use a webhook without a branch filter"
    if TAGS in kinds:
        return f"has only tags, and the branch filter has no pattern such as {TAGS}v*"
    if sender == "github" and _is_result(ci, glob):
        return f"reports a tag as a branch; remove {TAGS} from the branch filter"
    tag_event = default_events(sender, [f"{TAGS}*"])[0]
    return f"has only branches, and the branch filter has only tags; for tags, use {tag_event}"


def _needs_result(sender: Forge) -> str:
    return f"passes a branch filter only if its result is named, as in {_CI[sender].example}"


def _is_result(ci: _Ci, pattern: str) -> bool:
    file = r"(:[^/*?\[]+\.ya?ml)?" if ci is _CI["github"] else ""
    return bool(re.fullmatch(rf"{ci.event}\.({'|'.join(ci.results)}){file}", pattern))


def _event_ref_kinds(sender: Forge, glob: str) -> set[str]:
    """Return the kinds of ref with which the glob's events can pass a branch filter."""
    if _is_result(_CI[sender], glob):
        return set(_CI[sender].refs)
    kinds: set[str] = set()
    for event, refs in _REFS[sender].items():
        selects_action = event not in _WITHOUT_ACTIONS and _can_begin_with(glob, f"{event}.")
        if selects_action or fnmatchcase(event, glob):
            kinds.update(refs)
    return kinds


def _ref_kinds(branches: Sequence[str]) -> set[str]:
    globs = [_ref_glob(it) for it in branches]
    return {kind for kind in (BRANCHES, TAGS) if any(_can_begin_with(it, kind) for it in globs)}


def _ref_glob(branch: str) -> str:
    return branch if branch.startswith("refs/") else BRANCHES + branch


def _can_begin_with(glob: str, prefix: str) -> bool:
    """Return False only if no text with that prefix matches."""
    literal = re.split(r"[*?[]", glob)[0]
    return literal.startswith(prefix) or (literal != glob and prefix.startswith(literal))


def _matches(text: str, globs: Iterable[str]) -> bool:
    return any(fnmatchcase(text, glob) for glob in globs)
