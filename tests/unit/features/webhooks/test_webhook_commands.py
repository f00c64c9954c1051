"""Secret addresses of jobs from the command line."""

import urllib.request

import pytest

from croncord.client.typed import Reply
from croncord.features.webhooks.cli import _type
from croncord.operations.webhooks import JobAddressView


def post(url):
    with urllib.request.urlopen(urllib.request.Request(url, method="POST")) as answer:  # noqa: S310
        return answer.status


@pytest.mark.parametrize(
    ("options", "does", "status"), [((), "webhook", 202), (("--report",), "ping URL", 200)]
)
def test_a_url_is_printed_alone_and_listed_until_it_is_revoked(
    croncord, node, options, does, status
):
    node.do(node.backend.job("deploy"))
    exit_status, out, err = croncord("webhook", "create", "deploy", "ci", *options)
    assert exit_status == 0
    assert "will not be shown again" in err
    assert "never" in croncord("webhook", "list", "deploy")[1]
    assert post(out.strip()) == status
    shown = croncord("webhook", "list", "deploy")[1]
    assert does in shown
    assert "never" not in shown
    assert out.strip().rpartition("/")[2] not in shown
    assert croncord("webhook", "create", "deploy", "ci")[0] != 0
    assert croncord("webhook", "revoke", "deploy", "ci")[1] == "Revoked ci.\n"
    assert croncord("webhook", "revoke", "deploy", "ci")[0] == 5
    with pytest.raises(urllib.request.HTTPError, match="404") as refused:
        post(out.strip())
    refused.value.close()


def test_repository_webhook_prints_its_secret_and_lists_its_options(croncord, node):
    node.do(node.backend.job("deploy"))
    options = ("--sender", "gitlab", "--branch", "main", "--branch", "v*", "--respect-pauses")
    url, secret = croncord("webhook", "create", "deploy", "repo", *options)[1].split()
    payload = b'{"object_kind": "push", "ref": "refs/heads/main"}'
    request = urllib.request.Request(url, payload, {"X-Gitlab-Token": secret})  # noqa: S310
    with urllib.request.urlopen(request) as answer:  # noqa: S310
        assert answer.status == 202
    shown = croncord("webhook", "list", "deploy")[1]
    assert "GitLab webhook" in shown
    assert "events: push; branches: main, v*; respects pauses" in shown
    assert secret not in shown


def test_warning_about_a_filter_is_printed_at_creation_and_in_the_list(croncord, node):
    node.do(node.backend.job("deploy"))
    create = ("create", "deploy", "ci", "--sender", "gitlab", "--event", "pipeline")
    for arguments in (create, ("list", "deploy")):
        status, _, errors = croncord("webhook", *arguments)
        assert status == 0
        assert "Warning: ci: 'pipeline' starts the job even if CI fails" in errors


def test_a_sender_of_a_newer_release_is_listed_as_a_webhook():
    webhook = Reply({"purpose": "start", "sender": "novel"}, JobAddressView).value
    assert _type(webhook) == "webhook"
    assert webhook.warnings == []
