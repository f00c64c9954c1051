"""Event and branch filters: CI results, forks, and patterns that cannot match."""

import pytest

from croncord.domain.repository_webhook import RepositoryHook
from croncord.features.webhooks.repository_events import github_event, gitlab_event
from croncord.features.webhooks.repository_filters import (
    default_events,
    filter_errors,
    filter_warnings,
    why_ignored,
)
from tests.support.web.ci_payloads import pipeline, workflow_run

FORK = {"full_name": "other/shop"}
PAYLOADS = {
    "gitlab": {
        "passed": pipeline("success"),
        "running": pipeline("running"),
        "failed": pipeline("failed"),
        "branch": pipeline("success", ref="fix"),
        "tag": pipeline("success", tag=True),
        "fork": pipeline("success", source="merge_request_event"),
        "mirrored-fork": pipeline("success", source="external_pull_request_event"),
        "child": pipeline("success", source="parent_pipeline"),
    },
    "github": {
        "passed": workflow_run("success"),
        "running": workflow_run("success", action="in_progress"),
        "failed": workflow_run("failure"),
        "lint": workflow_run("success", file="lint.yml"),
        "branch": workflow_run("success", head_branch="fix"),
        "fork": workflow_run("success", head_repository=FORK),
        "deleted-fork": workflow_run("success", head_repository=None),
        "proposed": workflow_run("success", event="pull_request"),
    },
}


def hook(sender, events, branches=""):
    filters = {"events": tuple(events.split()), "branches": tuple(branches.split())}
    return RepositoryHook(sender=sender, salt="s", **filters)


def starts(webhook):
    def event(payload):
        is_gitlab = webhook.sender == "gitlab"
        return gitlab_event(payload) if is_gitlab else github_event("workflow_run", payload)

    payloads = PAYLOADS[webhook.sender]
    return [name for name, it in payloads.items() if not why_ignored(webhook, event(it))]


@pytest.mark.parametrize(
    ("sender", "events", "branches", "expected"),
    [
        ("gitlab", "pipeline.success", "main", "passed"),
        ("gitlab", "pipeline.success pipeline.failed", "main", "passed failed"),
        ("gitlab", "pipeline.success", "refs/tags/*", "tag"),
        ("gitlab", "pipeline.failed", "", "failed"),
        ("github", "workflow_run.success:ci.yml", "main", "passed"),
        ("github", "workflow_run.success", "main", "passed lint"),
        ("github", "workflow_run.failure:ci.yml", "", "failed"),
    ],
)
def test_result_and_branch_select_ci_runs(sender, events, branches, expected):
    assert starts(hook(sender, events, branches)) == expected.split()
    assert filter_errors(hook(sender, events, branches)) == []


@pytest.mark.parametrize(
    ("sender", "events"),
    [("gitlab", "pipeline"), ("gitlab", "*"), ("github", "workflow_run.*"), ("github", "*")],
)
def test_filter_without_a_result_selects_all_ci_events_or_with_a_branch_none(sender, events):
    assert starts(hook(sender, events)) == list(PAYLOADS[sender])
    assert starts(hook(sender, events, "main")) == []


@pytest.mark.parametrize(
    ("sender", "events", "branches", "field", "advice"),
    [
        ("gitlab", "pipeline", "main", "events", "as in pipeline.success"),
        ("github", "workflow_run.completed", "main", "events", "as in workflow_run.success"),
        ("gitlab", "pipeline.failure", "", "events", "the results are success, failed"),
        ("gitlab", "pipeline.*", "", "events", "without wildcards"),
        ("gitlab", "pipeline.success:ci.yml", "", "events", "as in pipeline.success;"),
        ("github", "workflow_run.success:CI", "", "events", "as in workflow_run.success:ci.yml"),
        ("github", "workflow_run.success", "refs/tags/v*", "events", "remove refs/tags/"),
        ("gitlab", "push", "refs/tags/v*", "events", "use tag_push"),
        ("github", "release.published", "main", "events", "has only tags"),
        ("github", "star", "main", "events", "has no branch or tag"),
        ("github", "pull_request", "refs/pull/*", "branches", "must begin with refs/heads/"),
        ("github", "merge_request", "", "events", "use pull_request"),
        ("gitlab", "workflow_run.success", "", "events", "use pipeline"),
        ("github", "Push", "", "events", "capital letters"),
        ("github", "push.main", "", "events", "push has none"),
        ("github", "ping", "", "events", "only tests"),
    ],
)
def test_filter_that_cannot_match_is_an_error_with_advice(sender, events, branches, field, advice):
    (error,) = filter_errors(hook(sender, events, branches))
    assert error.field == field
    assert advice in error.message
    assert next(filter_warnings(hook(sender, events, branches))).endswith(error.message)


@pytest.mark.parametrize(
    ("sender", "events", "branches"),
    [
        ("github", "*", "main refs/tags/v*"),
        ("github", "pull_* release.published", "refs/*"),
        ("github", "*.opened", "main"),
        ("github", "new_event repository_dispatch.Deploy", ""),
        ("github", "workflow_run.success:ci.yaml", "v*"),
        ("gitlab", "*push", "refs/heads/main refs/tags/v*"),
    ],
)
def test_usable_filter_has_no_warning(sender, events, branches):
    assert list(filter_warnings(hook(sender, events, branches))) == []


@pytest.mark.parametrize(
    ("sender", "events", "branches", "text"),
    [
        ("gitlab", "pipeline", "", "even if CI fails"),
        ("github", "workflow_run.completed", "", "even if CI fails"),
        ("github", "workflow_run.success", "main", "for each workflow"),
        ("gitlab", "push pipeline", "main", "as in pipeline.success"),
        ("gitlab", "push", "main refs/tags/v*", "add tag_push"),
        ("github", "push tag_push", "", "not an event of GitHub"),
    ],
)
def test_broad_or_partly_usable_filter_is_accepted_with_a_warning(sender, events, branches, text):
    assert filter_errors(hook(sender, events, branches)) == []
    (warning,) = filter_warnings(hook(sender, events, branches))
    assert text in warning


def test_default_events_are_the_pushes_that_the_branch_filter_names():
    assert default_events("gitlab", []) == default_events("github", ["refs/tags/v*"]) == ("push",)
    assert default_events("gitlab", ["main", "refs/tags/v*"]) == ("push", "tag_push")
