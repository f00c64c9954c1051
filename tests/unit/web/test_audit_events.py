"""Sign-ins, downloads, pings and the inputs of runs in the audit log."""

import asyncio
import csv
import hashlib
import io
import json
from datetime import datetime
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace

from croncord.daemon.audit_writer import AuditWriter
from croncord.domain.audit.entry import AuditFilter
from croncord.domain.auth.credentials import Account
from croncord.domain.auth.identity_provider import ProviderUser
from croncord.domain.model import SavedView
from croncord.errors import NoLeader, OutcomeUnknown, Unauthenticated
from croncord.service.auth import audit_events
from croncord.state.jobs import PutJob
from croncord.state.saved_views import PutView
from croncord.state.state import Outcome
from tests.support.backend.services import ADMIN, ADMIN_TOKEN, PASSWORD, VIEWER
from tests.support.waiting import eventually

SECRET = "s3cr3t-value"


def entries(api, action):
    """Return the entries of an action, oldest first."""
    return api.backend.audit.page(AuditFilter(action=action), limit=100)[0][::-1]


@pytest.mark.heavy
async def test_each_kind_of_sign_in_is_recorded_and_failures_are_not(api):
    access = api.backend.services.access
    await access.set_up(await access.make_link(None, "setup"), "ada", PASSWORD, "10.0.0.1")
    caller, _ = await access.sign_in("ada", PASSWORD, "10.0.0.2")
    await access.use_link(await access.make_link(caller, "signin"), "10.0.0.3")
    await access.sign_in_token(ADMIN_TOKEN, "10.0.0.4")
    account = Account(issuer="https://sso.example", subject="7")
    await access.admit(
        ProviderUser(account=account, name="zoe", role="viewer", grants=()), "10.0.0.5"
    )
    head = api.backend.replica.state.audit_head
    with pytest.raises(Unauthenticated):
        await access.sign_in("ada", "wrong", "10.0.0.6")
    assert (await api.ask("GET", "/api/v1/audit?format=csv", role=None)).status == 401
    assert api.backend.replica.state.audit_head == head
    assert [(it.by, it.address, it.detail) for it in entries(api, "session.start")] == [
        ("user:ada", "10.0.0.1", "with setup link"),
        ("user:ada", "10.0.0.2", "with password"),
        ("user:ada", "10.0.0.3", "with sign-in link"),
        ("token:admin", "10.0.0.4", "admin token of n1; with API token"),
        ("user:zoe", "10.0.0.5", "with SSO at https://sso.example"),
    ]


async def test_downloads_are_recorded_once_for_each_caller(api):
    await api.backend.job()
    run_id = await api.backend.ran("backup", b"hello\n")
    log = f"/api/v1/runs/{run_id}/log"
    await api.ask("HEAD", log)
    for role in ("viewer", "viewer", "operator"):
        assert await (await api.ask("GET", log, role=role)).read() == b"hello\n"
    assert [(it.by, it.subject, it.detail) for it in entries(api, "run.download")] == [
        (f"token:a {role}", f"run:{run_id}", "of job backup: log of attempt 1")
        for role in ("viewer", "operator")
    ]


async def test_backups_and_exports_are_recorded(api):
    await (await api.ask("POST", "/api/v1/cluster/backup", json={"ledger": True})).read()
    await (await api.ask("GET", "/api/v1/audit?format=csv&by=ada", role="viewer")).read()
    (backup,), (export,) = entries(api, "cluster.backup"), entries(api, "audit.export")
    assert backup.detail == "admin token of n1; state, run history and audit log"
    assert (export.by, export.detail) == ("token:a viewer", "csv; by ada")


async def test_repeated_pings_have_one_entry_for_each_result(api):
    await api.backend.job()
    body = {"name": "cron", "purpose": "report"}
    made = await (await api.ask("POST", "/api/v1/jobs/backup/addresses", json=body)).json()
    for event in ("start", "success", "success", "fail", "success"):
        assert (
            await api.ask("POST", f"{urlsplit(made['url']).path}/{event}", role=None)
        ).status < 300
    assert [(it.by, it.subject, it.detail) for it in entries(api, "job.ping")] == [
        ("address:cron", "job:backup", f"reported {result}") for result in ("success", "failure")
    ]


@pytest.mark.parametrize("is_applied", [False, True])
async def test_without_a_quorum_a_download_works_and_gets_one_entry_later(
    api, monkeypatch, caplog, is_applied
):
    await api.backend.job()
    run_id = await api.backend.ran("backup", b"hello\n")
    replica, events = api.backend.replica, api.backend.services.audit_events
    propose = replica.propose

    async def fail(command, **options):
        if is_applied:
            await propose(command, **options)
        raise (OutcomeUnknown if is_applied else NoLeader)("no quorum")

    monkeypatch.setattr(audit_events, "WAITING_MAX", 2)
    monkeypatch.setattr(replica, "propose", fail)
    assert await (await api.ask("GET", f"/api/v1/runs/{run_id}/log")).read() == b"hello\n"
    assert "until there is a quorum: run.download" in caplog.text
    for subject in ("kept", "dropped"):
        await events.record(VIEWER, "audit.export", subject)
    assert "too many entries wait: audit.export 'dropped'" in caplog.text
    monkeypatch.setattr(replica, "propose", propose)
    task = asyncio.create_task(events.run())
    await eventually(lambda: entries(api, "audit.export"))
    task.cancel()
    assert len(entries(api, "run.download")) == 1
    assert [it.subject for it in entries(api, "audit.export")] == ["kept"]


async def test_a_run_has_its_parameters_but_no_secret_values(api):
    parameters = [{"name": "A"}, {"name": "AMOUNT"}, {"name": "KEY", "kind": "secret"}]
    await api.backend.job(parameters=parameters, environment={"OTHER": "x"})
    values = {"A": '", AMOUNT="1' + "x" * 900, "AMOUNT": "99999", "KEY": SECRET}
    body = {"parameters": values, "environment": {"OTHER": SECRET}}
    assert (await api.ask("POST", "/api/v1/jobs/backup/run", json=body)).status < 300
    (entry,) = entries(api, "job.run")
    assert entry.detail.startswith("admin token of n1; run ")
    assert 'with A="\\", AMOUNT=\\"1xxx' in entry.detail
    assert entry.detail.endswith('x"… (912 characters), AMOUNT="99999", KEY (secret), OTHER')
    assert SECRET not in str(entry)


async def test_a_test_run_has_its_user_and_secrets(api):
    await api.ask("PUT", "/api/v1/secrets/DB", json={"value": SECRET})
    job = {"name": "t", "script": "true\n", "user": "deploy", "secrets": ["DB"]}
    assert (await api.ask("POST", "/api/v1/jobs:try", json=job)).status < 300
    assert entries(api, "job.try")[0].detail.endswith("as user deploy; secrets DB; on any node")


async def test_the_reason_of_a_rejection_does_not_depend_on_unicode_tables(api):
    name = "new \U0001fae8"  # known to Python 3.12, but not to 3.11
    await api.backend.job("a")
    job = api.backend.replica.state.job_named("a")
    api.backend.replica.state.put_job(replace(job, spec=replace(job.spec, name=name)))
    spec = replace(job.spec, name=name)
    await api.backend.replica.propose(
        PutJob(at=job.created_at, by="user:ada", job_id="other", spec=spec, next_due=None)
    )
    assert any(name in it.outcome for it in entries(api, "job"))


async def test_exports_keep_text_as_text(api):
    query = "\x1b]0;x\x07\x9b2J\u202e\n;=1+1; @SUM(1)"
    for text in (query, " =1+1", "\t=1+1"):
        view = SavedView(listing="jobs", name="v", query=text)
        await api.backend.do(PutView(at=api.backend.clock.now(), by="user:eve", view=view))
    table = await (await api.ask("GET", "/api/v1/audit?format=csv&action=view")).text()
    assert [row["detail"] for row in csv.DictReader(io.StringIO(table))] == [
        r"\t=1+1",
        "' =1+1",
        r"\x1b]0;x\x07\x9b2J\u202e\n;'=1+1;' @SUM(1)",
    ]
    lines = await (await api.ask("GET", "/api/v1/audit?format=ndjson&action=view")).text()
    assert lines.isascii()
    assert json.loads(lines.splitlines()[-1])["detail"] == query


async def test_the_hash_is_as_documented_and_shown_to_admins_only(api):
    await api.backend.services.jobs.create(ADMIN, {"name": "größe", "script": "true\n"})
    (entry,) = (await api.get("/api/v1/audit?action=job"))["items"]
    link = entry["chain"]
    times = (link["previous_at"], entry["at"])
    previous_at, at = (round(datetime.fromisoformat(it).timestamp() * 1000) for it in times)
    fields = [link["sequence"], link["previous"], previous_at, entry["index"], at]
    fields += [*(entry[it] for it in ("by", "from", "action", "subject", "job_id", "detail")), ""]
    text = "".join(f"{len(str(it).encode())}:{it}," for it in fields)
    assert hashlib.sha256(text.encode()).hexdigest() == link["hash"]
    assert (await api.get("/api/v1/audit", role="viewer"))["items"][0]["chain"] is None


async def test_an_entry_is_printed_as_one_line_unless_it_is_stored_already(api, capsys):
    await api.backend.job()
    (stored,) = entries(api, "job")
    writer = AuditWriter(api.backend.audit, "n1", prints=True)
    for entry in (stored, replace(stored, index=999, detail="two\nlines")):
        writer(entry.index, None, Outcome(audit_entries=(entry,)))
    (line,) = map(json.loads, capsys.readouterr().err.splitlines())
    assert (line["logger"], line["node"], line["detail"]) == ("croncord.audit", "n1", "two\nlines")
