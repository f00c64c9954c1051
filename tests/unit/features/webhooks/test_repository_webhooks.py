"""Webhooks that receive GitHub and GitLab events."""

import hashlib
import hmac
import json
import logging
import re
from urllib.parse import urlencode, urlsplit

import pytest

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.repository_webhook import RepositoryHook
from croncord.state.webhooks import PutJobAddress
from tests.support.backend.services import ADMIN
from tests.support.state.snapshots import snapshot_of
from tests.support.web.ci_payloads import COMMIT, pipeline, workflow_run
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy

ADDRESSES = "/api/v1/jobs/deploy/addresses"
ZEROS = "0" * 40
FORM = "application/x-www-form-urlencoded"
SENDERS = ["github", "gitlab"]


def push(sender, ref="refs/heads/main", after=COMMIT):
    """Return the parts of a push payload that both services document."""
    commit = {"id": COMMIT, "message": "Fix 100% of a+b & $(id) für Zoë\n"}
    common = {"ref": ref, "before": "ab" * 20, "after": after, "commits": [commit]}
    if sender == "github":
        head = None if after == ZEROS else commit
        return common | {"head_commit": head, "repository": {"id": 7, "full_name": "acme/shop"}}
    return common | {
        "object_kind": "tag_push" if ref.startswith("refs/tags/") else "push",
        "checkout_sha": None if after == ZEROS else COMMIT,
        "project": {"id": 7, "path_with_namespace": "acme/shop"},
        "repository": {"name": "shop"},
    }


class Repository:
    """Sends deliveries with the headers of GitHub or GitLab."""

    def __init__(self, api, sender, made):
        self.api, self.sender = api, sender
        self.path, self.secret = urlsplit(made["url"]).path, made["secret"]

    def headers(self, body, event="push", delivery="d-1"):
        if self.sender == "gitlab":
            return {
                "X-Gitlab-Event": "Push Hook",
                "X-Gitlab-Token": self.secret,
                "Idempotency-Key": delivery,
            }
        signature = hmac.new(self.secret.encode(), body, hashlib.sha256).hexdigest()
        return {
            "X-GitHub-Event": event,
            "X-GitHub-Delivery": delivery,
            "X-Hub-Signature-256": f"sha256={signature}",
        }

    async def post(self, body, headers):
        headers = {"Content-Type": "application/json"} | headers
        answer = await self.api.ask("POST", self.path, role=None, data=body, headers=headers)
        return answer.status, await answer.json()

    async def send(self, payload=None, *, form=False, **options):
        body = json.dumps(payload or push(self.sender), ensure_ascii=False).encode()
        if form:
            body = urlencode({"payload": body}).encode()
        content_type = {"Content-Type": FORM} if form else {}
        return await self.post(body, self.headers(body, **options) | content_type)


async def connect(api, sender, job=None, **options):
    await api.backend.job("deploy", **job or {})
    fields = {"name": "repo", "sender": sender} | options
    answer = await api.ask("POST", ADDRESSES, role="operator", json=fields)
    assert answer.status == 201, await answer.text()
    return Repository(api, sender, await answer.json())


def runs(api):
    return list(api.backend.replica.state.open_runs.values())


@pytest.mark.parametrize(
    ("sender", "form"), [("github", False), ("github", True), ("gitlab", False)]
)
async def test_push_starts_the_job_with_variables_and_the_unchanged_payload(api, sender, form):
    job = {"parameters": [{"name": "WEBHOOK_PAYLOAD", "kind": "file"}]}
    repository = await connect(api, sender, job)
    status, reply = await repository.send(form=form)
    (run,) = runs(api)
    assert (status, reply["run"]) == (202, run.id)
    assert run.environment == {
        "WEBHOOK_EVENT": "push",
        "WEBHOOK_ACTION": "",
        "WEBHOOK_REPOSITORY": "acme/shop",
        "WEBHOOK_REF": "refs/heads/main",
        "WEBHOOK_BRANCH": "main",
        "WEBHOOK_TAG": "",
        "WEBHOOK_COMMIT": COMMIT,
    }
    path = f"/api/v1/runs/{run.id}/files/WEBHOOK_PAYLOAD/payload.json?attempt=0"
    stored = await (await api.ask("GET", path)).read()
    assert stored == json.dumps(push(sender), ensure_ascii=False).encode()


PULL_REQUEST = {
    "action": "opened",
    "number": 12,
    "pull_request": {"head": {"ref": "fix", "sha": COMMIT}, "base": {"ref": "main"}},
}
MERGE_REQUEST = {
    "object_kind": "merge_request",
    "object_attributes": {
        "iid": 12,
        "action": "open",
        "source_branch": "fix",
        "target_branch": "main",
        "last_commit": {"id": COMMIT},
    },
}
GITHUB_RELEASE = {"action": "published", "release": {"tag_name": "v1"}}
GITLAB_RELEASE = {"object_kind": "release", "action": "create", "tag": "v1", "commit": {"id": "c"}}


@pytest.mark.parametrize(
    ("sender", "event", "payload", "expected"),
    [
        ("github", "pull_request", PULL_REQUEST, ("refs/pull/12/head", "main", "", COMMIT)),
        ("gitlab", "", MERGE_REQUEST, ("refs/merge-requests/12/head", "main", "", COMMIT)),
        ("github", "release", GITHUB_RELEASE, ("refs/tags/v1", "", "v1", "")),
        ("gitlab", "", GITLAB_RELEASE, ("refs/tags/v1", "", "v1", "c")),
        *[
            (it, "push", push(it, "refs/tags/v1", "7a" * 20), ("refs/tags/v1", "", "v1", COMMIT))
            for it in SENDERS
        ],
        ("github", "star", {"action": "created", "repository": None, "ref": 1.5}, ("",) * 4),
    ],
)
async def test_other_events_set_their_ref_and_commit(api, sender, event, payload, expected):
    repository = await connect(api, sender, events=["*"])
    assert (await repository.send(payload, event=event))[0] == 202
    (run,) = runs(api)
    names = ("REF", "BRANCH", "TAG", "COMMIT")
    assert tuple(run.environment[f"WEBHOOK_{name}"] for name in names) == expected


@pytest.mark.parametrize("sender", SENDERS)
async def test_branch_filter_matches_whole_branch_names_and_explicit_refs(api, sender):
    branches = ["main", "release/*", "refs/tags/v*"]
    repository = await connect(api, sender, events=["push", "tag_push"], branches=branches)
    accepted = ["heads/main", "heads/release/1.0", "tags/v2"]
    for ref in ["heads/main-old", "heads/x/main", "tags/main", "heads/refs/tags/v1", "heads/v2"]:
        status, reply = await repository.send(push(sender, f"refs/{ref}"), delivery=ref)
        assert (status, reply["ignored"]) == (200, True)
        assert f"refs/{ref} does not match the branch filter" in reply["summary"]
    for ref in accepted:
        assert (await repository.send(push(sender, f"refs/{ref}"), delivery=ref))[0] == 202
    assert [run.environment["WEBHOOK_REF"] for run in runs(api)] == [f"refs/{r}" for r in accepted]


@pytest.mark.parametrize(
    ("sender", "options", "event", "payload", "reason"),
    [
        ("github", {"events": ["*"]}, "ping", {"hook_id": 1}, "the secret are correct"),
        ("github", {}, "pull_request", PULL_REQUEST, "pull_request.opened does not match"),
        ("gitlab", {}, "", MERGE_REQUEST, "does not match the event filter (push)"),
        ("github", {"events": ["release.created"]}, "release", GITHUB_RELEASE, "event filter"),
        ("github", {"events": ["*"], "branches": ["*"]}, "star", {"a": 1}, "has no branch"),
        *[(it, {}, "push", push(it, after=ZEROS), "deleted refs/heads/main") for it in SENDERS],
    ],
)
async def test_ignored_event_gets_200_with_the_reason(api, sender, options, event, payload, reason):
    repository = await connect(api, sender, **options)
    status, reply = await repository.send(payload, event=event)
    assert (status, reply["ignored"], runs(api)) == (200, True, [])
    assert reason in reply["summary"]


async def test_event_filter_can_name_an_action(api):
    repository = await connect(api, "github", events=["release.published"])
    assert (await repository.send(GITHUB_RELEASE, event="release"))[0] == 202


@pytest.mark.parametrize("sender", SENDERS)
async def test_pause_is_no_error_and_the_event_can_be_redelivered(api, sender):
    repository = await connect(api, sender, respect_pauses=True)
    first = (await repository.send(delivery="before"))[1]["run"]
    for subject, path in (("job", "jobs/deploy"), ("cluster", "cluster")):
        assert (await api.ask("POST", f"/api/v1/{path}/pause", json={})).status < 300
        status, reply = await repository.send(delivery="during")
        assert (status, reply["ignored"], len(runs(api))) == (200, True, 1)
        assert f"the {subject} is paused" in reply["summary"]
        assert (await repository.send(delivery="before"))[1]["run"] == first
        assert (await api.ask("POST", f"/api/v1/{path}/resume", json={})).status < 300
    assert (await repository.send(delivery="during"))[0] == 202
    assert len(runs(api)) == 2


@pytest.mark.usefixtures("fixed_date")
async def test_delivery_before_the_start_date_is_no_error(api):
    job = {"start_at": "2100-01-01T00:00:00Z"}
    status, reply = await (await connect(api, "gitlab", job, respect_pauses=True)).send()
    assert (status, reply["ignored"], runs(api)) == (200, True, [])
    assert "start date" in reply["summary"]


@pytest.mark.parametrize("respect_pauses", [False, True])
async def test_full_queue_is_an_error(api, monkeypatch, respect_pauses):
    monkeypatch.setattr("croncord.state.runs.manual.is_queue_full", lambda *_: True)
    job = {"paused": not respect_pauses}
    repository = await connect(api, "gitlab", job, respect_pauses=respect_pauses)
    assert (await repository.send())[0] == 409


@pytest.mark.parametrize(
    ("sender", "pattern", "payload", "failure", "action"),
    [
        ("github", "workflow_run.success:ci.yml", workflow_run, "failure", "completed"),
        ("gitlab", "pipeline.success", pipeline, "failed", "success"),
    ],
)
async def test_job_starts_when_ci_passes_on_main(api, sender, pattern, payload, failure, action):
    repository = await connect(api, sender, events=[pattern], branches=["main"])
    for result, status in ((failure, 200), ("success", 202)):
        assert (await repository.send(payload(result), event="workflow_run"))[0] == status
    (run,) = runs(api)
    values = [run.environment[f"WEBHOOK_{it}"] for it in ("ACTION", "BRANCH", "COMMIT")]
    assert values == [action, "main", COMMIT]
    assert (await api.get(ADDRESSES))["items"][0]["warnings"] == []


async def test_gitlab_tag_filter_needs_no_event_filter(api):
    repository = await connect(api, "gitlab", branches=["refs/tags/v*"])
    assert (await repository.send(push("gitlab", "refs/tags/v1")))[0] == 202


async def test_stored_filter_that_cannot_match_is_listed_with_a_warning(page_client, backend):
    job = await backend.job("deploy")
    hook = RepositoryHook(sender="gitlab", salt="s", events=("pipeline",), branches=("main",))
    now = backend.services.state_client.now()
    made = JobAddress(id="w", name="ci", sha256="0", created_at=now, created_by="", repository=hook)
    await backend.replica.propose(PutJobAddress(at=now, job_id=job.id, made=made))
    await page_client.sign_in("operator")
    page = await page_client.text("/jobs/deploy/addresses")
    assert re.search("Warning: the pattern .*pipeline.* never starts the job", page)


@pytest.mark.parametrize("sender", SENDERS)
async def test_delivery_without_the_right_secret_is_rejected(api, sender):
    repository = await connect(api, sender)
    body = json.dumps(push(sender)).encode()
    header = "X-Hub-Signature-256" if sender == "github" else "X-Gitlab-Token"
    right = repository.headers(body)
    missing = {name: value for name, value in right.items() if name != header}
    for headers in (missing, right | {header: right[header][:-1]}, right | {header: "ä"}):
        status, reply = await repository.post(body, headers)
        assert status == 403
        assert header in reply["detail"]
    if sender == "github":
        assert (await repository.post(body + b" ", right))[0] == 403
    assert not runs(api)


@pytest.mark.parametrize("sender", SENDERS)
async def test_secret_is_shown_once_and_not_stored_or_logged(api, sender, caplog):
    caplog.set_level(logging.DEBUG)
    repository = await connect(api, sender, branches=["main"])
    await repository.send()
    state = api.backend.replica.state
    (listed,) = (await api.get(ADDRESSES))["items"]
    assert (listed["sender"], listed["events"], listed["branches"]) == (sender, ["push"], ["main"])
    visible = f"{listed} {await api.get('/api/v1/audit')} {caplog.text}"
    ((address,),) = state.addresses.values()
    assert repository.secret not in visible
    assert address.repository.salt not in visible
    assert repository.secret.encode() not in snapshot_of(state)


@pytest.mark.parametrize("sender", SENDERS)
async def test_redelivery_returns_the_first_run(api, sender):
    repository = await connect(api, sender)
    first, again, other = [await repository.send(delivery=it) for it in ("a", "a", "b")]
    assert first[1]["run"] == again[1]["run"] != other[1]["run"]
    assert len(runs(api)) == 2


async def test_old_gitlab_is_deduplicated_by_event_uuid_and_event(api):
    repository = await connect(api, "gitlab")
    headers = {"X-Gitlab-Token": repository.secret, "X-Gitlab-Event-UUID": "u"}
    for branch in ("a", "a", "b"):
        await repository.post(json.dumps(push("gitlab", f"refs/heads/{branch}")).encode(), headers)
    assert [run.environment["WEBHOOK_BRANCH"] for run in runs(api)] == ["a", "b"]


async def test_payload_may_be_as_large_as_the_senders_allow(api):
    repository = await connect(api, "github")
    assert (await repository.send(push("github") | {"x": "x" * 3 * 2**20}))[0] == 202
    status, reply = await repository.post(b" " * (25 * 2**20 + 1), {})
    assert (status, reply["detail"]) == (413, "the payload exceeds the limit of 26214400 bytes")


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"payload=%ff",
        b"payload={}&more=1",
        b'{"ref": "refs/heads/a\\nb"}',
        b'{"ref": "%s"}' % (b"a" * 1025),
    ],
    ids=range(6),
)
async def test_malformed_payload_starts_nothing(api, body):
    repository = await connect(api, "github")
    assert (await repository.post(body, repository.headers(body)))[0] == 400
    assert not runs(api)


async def test_user_who_can_only_run_the_job_can_rerun_a_delivery(api):
    repository = await connect(api, "github")
    first = (await repository.send())[1]["run"]
    await api.backend.launch(first)
    await api.backend.finish(first, "failed")
    fields = {"name": "runner", "role": "operator", "scopes": ["run"]}
    token = (await api.backend.services.users.create_token(ADMIN, fields)).token
    headers = {"Authorization": f"Bearer {token}"}
    answer = await api.ask("POST", f"/api/v1/runs/{first}/continue", headers=headers, json={})
    assert answer.status < 300, await answer.text()
    assert runs(api)[0].environment["WEBHOOK_COMMIT"] == COMMIT


@pytest.mark.parametrize(
    ("sender", "form"), [("github", False), ("github", True), ("gitlab", False)]
)
async def test_generic_webhook_names_the_sender_option(api, sender, form):
    repository = await connect(api, "generic")
    repository.sender = sender
    status, reply = await repository.send(form=form)
    assert status in (403, 422)
    assert f"--sender {sender}" in reply["hint"]


async def test_generic_webhook_still_accepts_a_github_form_as_a_parameter(api):
    repository = await connect(api, "generic", {"parameters": [{"name": "payload"}]})
    repository.sender = "github"
    assert (await repository.send(form=True))[0] == 202
    assert json.loads(runs(api)[0].environment["payload"]) == push("github")


async def test_generic_webhook_cannot_set_event_variables(api):
    repository = await connect(api, "generic")
    status, _ = await repository.post(b"WEBHOOK_COMMIT=abc", {"Content-Type": FORM})
    assert (status, runs(api)) == (403, [])


@pytest.mark.parametrize(
    ("fields", "wrong"),
    [
        ({"branches": ["main"]}, "branches"),
        ({"sender": "gitea"}, "sender"),
        ({"sender": "github", "purpose": "report"}, "sender"),
        ({"respect_pauses": True, "purpose": "report"}, "respect_pauses"),
        ({"sender": "github", "branches": ["!main"]}, "branches"),
        ({"sender": "gitlab", "events": ["Push Hook"]}, "events"),
        ({"sender": "gitlab", "events": ["pipeline"], "branches": ["main"]}, "events"),
    ],
)
async def test_options_that_could_never_apply_are_rejected(api, fields, wrong):
    await api.backend.job("deploy")
    assert await api.wrong_fields("POST", ADDRESSES, json={"name": "x"} | fields) == [wrong]


async def test_form_creates_a_github_webhook_and_keeps_the_input_after_an_error(
    page_client, backend
):
    await backend.job("deploy")
    await page_client.sign_in("operator")
    here = "/jobs/deploy/addresses"
    assert re.search(r'name="respect_pauses"[^>]* checked', await page_client.text(here))
    form = {"name": "repo", "branches": "main, release/*", "respect_pauses": "true"}
    answer = await page_client.post(here, form | {"purpose": "start"})
    page = await answer.text()
    assert answer.status == 422
    assert 'value="main, release/*"' in page
    check_html(page)
    page = await (await page_client.post(here, form | {"purpose": "github"})).text()
    assert 'id="shared-secret"' in page
    assert "GitHub webhook, respects pauses" in page
    assert "Events: push. Branches: main, release/*." in page
    check_html(page)
    ping = {"name": "host", "purpose": "report", "respect_pauses": "true"}
    assert (await page_client.post(here, ping)).status == 200
