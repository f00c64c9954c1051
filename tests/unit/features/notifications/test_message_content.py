"""Output, job facts and links in messages, and combined messages in the delivery history."""

from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.model import LateResult, Notification, ProblemChange
from croncord.domain.notifications.text import CUT_MARK, headline, link_to, payload, text
from croncord.features.notifications.channels.context import base_url, job_facts, with_output
from croncord.features.notifications.operations import ChannelDefinition, NotificationQuery
from croncord.protocol.log_frames import PREVIEW, SYSTEM, encode_frame, encode_gap
from croncord.protocol.ports import LogKey
from croncord.service import Caller
from croncord.state.notifications.outbox import post, problem_start
from tests.support.backend.services import ADMIN
from tests.support.log_samples import out

AT = datetime(2027, 7, 1, 12, tzinfo=UTC)
MAIL = {"kind": "email", "to": ["ops@example.com"], "make_default": True}


async def outputs(backend, printed, result="succeeded", **notify):
    definition = ChannelDefinition(channel="ops", body=MAIL)
    await backend.notification_service.put_channel(ADMIN, definition)
    await backend.job(notify=notify)
    run = await backend.run()
    await backend.launch(run.id)
    for start in range(0, len(printed), 5000):
        await backend.write(run.id, printed[start : start + 5000].encode())
    await backend.finish(run.id, result, excerpt="\n".join(printed.splitlines()[-10:])[-2000:])
    return [it for it in backend.replica.state.deliveries.values() if it.notice.kind == "output"]


async def sent_output(backend, delivery):
    channel, services = backend.replica.state.channels["ops"], backend.services
    return (
        await with_output(delivery, channel, services.run_history, services.logs)
    ).notice.excerpt


@pytest.mark.parametrize(
    ("printed", "notify"),
    [("hi\n", {}), ("", {"on": ["output"]}), ("hi\n", {"on": ["output"], "muted": True})],
)
async def test_no_output_event_by_default_for_silent_runs_or_when_muted(backend, printed, notify):
    assert await outputs(backend, printed, **notify) == []


async def test_a_failed_run_sends_its_output_and_result(backend):
    (delivery,) = await outputs(backend, "hi\n", "failed", on=["output"])
    assert "Result: failed (exit code 1)." in text(delivery.notice)
    assert text(delivery.notice).endswith("Output:\nhi")


@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        ("a line\n" * 10, "a line\n" * 10),
        ("a line\n" * 2000, "a line\n" * 2000),
        ("a line\n" * 2001, CUT_MARK + "a line\n" * 2000),
        ("x" * 200_000, CUT_MARK + "x" * 65536),
    ],
    ids=["excerpt", "limit", "too many lines", "too many bytes"],
)
async def test_email_gets_more_output_than_the_state_holds(backend, printed, expected):
    (delivery,) = await outputs(backend, printed, on=["output"])
    assert len(delivery.notice.excerpt) <= 1000
    assert await sent_output(backend, delivery) == expected.rstrip()


async def test_sent_output_marks_a_gap_and_has_no_previews(backend, monkeypatch):
    async def write_cut_log(run_id, _data):
        preview = encode_frame(SYSTEM, b"Latest lines:\npay 2\n", 0, PREVIEW)
        frames = out("pay 1") + preview + encode_gap(9, 0) + out("0 EUR\npay 2\n")
        await backend.logs.append(LogKey(run_id, 1), 0, frames)

    monkeypatch.setattr(backend, "write", write_cut_log)
    (delivery,) = await outputs(backend, "a line\n" * 50, on=["output"])
    expected = "pay 1\n[9 bytes of output are left out here]\n0 EUR\npay 2"
    assert await sent_output(backend, delivery) == expected


@pytest.mark.parametrize("missing", [{"run_id": "unknown"}, {"attempt": 7}])
async def test_the_excerpt_is_sent_without_a_record_or_log(backend, missing):
    (delivery,) = await outputs(backend, "a line\n" * 50, on=["output"])
    delivery = replace(delivery, notice=replace(delivery.notice, **missing))
    assert await sent_output(backend, delivery) == CUT_MARK + delivery.notice.excerpt


async def test_each_long_output_of_a_backlog_is_read_from_its_logs(backend):
    printed = "md0 is degraded\n" + "a line\n" * 50
    (delivery,) = await outputs(backend, printed, on=["output"])
    first = delivery.notice
    fields = {"attempt": 1, "first_time": AT, "last_time": AT, "node": "n1", "state": "succeeded"}
    others = tuple(
        LateResult(run_id=it, excerpt=first.excerpt, **fields) for it in ("unknown", first.run_id)
    )
    last = replace(first, run_id="last", excerpt="hi", other_results=others)
    channel, services = backend.replica.state.channels["ops"], backend.services
    sent = await with_output(
        replace(delivery, notice=last), channel, services.run_history, services.logs
    )
    excerpts = [it.excerpt for it in (*sent.notice.other_results, sent.notice)]
    assert excerpts == [CUT_MARK + first.excerpt, printed.rstrip(), "hi"]


async def test_an_alert_has_the_owner_description_and_local_time(backend):
    job = await backend.job(owner="DBA", description="word\n" * 100, timezone="Europe/Berlin")
    notification = Notification(
        kind="too_long", at=AT + timedelta(seconds=25207), job_id=job.id, nominal_time=AT
    )
    message = text(notification, "", job_facts(backend.replica.state, notification))
    assert "since 2027-07-01 14:00:00 CEST (7 h)" in message
    assert message.endswith(f"Owner: DBA\nDescription: {'word ' * 60}…")


LINE = "0 2 * * * mysqldump -pHunter2 shop"
MASKED = "0 2 * * * mysqldump -p*** shop"
RUNBOOK = "https://wiki.example/0f8fad5bd9cb469fa16570867728950e"


@pytest.mark.parametrize(
    ("line", "description", "expected"),
    [
        (LINE, f"From app on n1: {LINE}", f"From app on n1: {MASKED}"),
        (LINE, f"{RUNBOOK} for {LINE}", f"{RUNBOOK} for {MASKED}"),
        (f"{LINE} --quick", f"From app on n1: {LINE}", f"From app on n1: {MASKED}"),
        ("", f"From app, line 1: {LINE}", f"From app, line 1: {MASKED}"),
        (LINE, RUNBOOK, RUNBOOK),
        ("", f"From {RUNBOOK}", f"From {RUNBOOK}"),
    ],
    ids=["imported", "edited", "older line", "no stored origin", "replaced", "not imported"],
)
async def test_an_alert_masks_credentials_of_a_crontab_line(backend, line, description, expected):
    origin = {"crontab": "app on n1", "line": line} if line else {}
    job = await backend.job(description=description, origin=origin)
    notification = Notification(kind="failure", at=AT, job_id=job.id, nominal_time=AT)
    message = text(notification, "", job_facts(backend.replica.state, notification))
    assert message.endswith(f"Description: {expected}")


@pytest.mark.parametrize(("own", "url"), [("https://n1:1", "https://n1:1"), ("http://[::]:1", "")])
async def test_links_use_the_node_unless_a_url_is_set(backend, own, url):
    state = backend.replica.state
    state.nodes["n1"] = replace(state.nodes["n1"], http=own)
    assert base_url(state, "n1") == url
    await backend.notification_service.put_settings(ADMIN, {"url": "https://cron.example"})
    assert base_url(state, "n1") == "https://cron.example"


def test_a_recovery_has_its_duration_and_keeps_since_null():
    notification = Notification(kind="recovery", at=AT + timedelta(hours=3), since=AT)
    body = payload("d", notification, cluster_id="c", url="")
    assert "The problem ended after 3 h." in body["text"]
    assert body["since"] is None
    assert datetime.fromisoformat(body["problem_since"]) == AT


@pytest.mark.parametrize(
    ("kind", "fields", "expected"),
    [
        ("failure", {"is_paused": True}, "a failed, and is now paused"),
        ("success", {"is_paused": True}, "a succeeded, but is still paused"),
        ("recovery", {"reason": "deleted"}, "a was deleted"),
        ("recovery", {"reason": "resumed"}, "a was resumed"),
        ("recovery", {"reason": "closed"}, "a no longer has an open alert"),
        ("calendar", {"reason": "deleted", "calendar": "c"}, "the calendar c was deleted"),
    ],
)
def test_headlines_of_pauses_and_other_ends(kind, fields, expected):
    assert headline(Notification(kind=kind, at=AT, job="a", **fields)) == expected


async def test_a_team_sees_only_its_part_of_a_combined_message(backend):
    jobs = [await backend.job(name, tags=[name]) for name in ("payroll", "web")]
    changes = tuple(
        ProblemChange(
            status="new", key=it.id, job_id=it.id, name=it.name, summary="failed", since=AT
        )
        for it in jobs
    )
    notification = Notification(kind="problems", at=AT, problems=changes, problem_counts={"new": 2})
    assert link_to("http://n1", notification) == "http://n1/"
    post(backend.replica.state, "d", "ops", notification, AT)

    async def history(caller, job=""):
        page = await backend.notification_service.list_deliveries(
            caller, NotificationQuery(job=job)
        )
        return [it.text for it in page.items]

    def team(tag):
        return Caller("user:tim", "viewer", "", grants=(Grant(role="viewer", tags=(tag,)),))

    assert await history(ADMIN, "web") == [headline(notification)]
    assert await history(team("web"), "web") == await history(team("web")) == ["web failed"]
    assert await history(team("other")) == []


@pytest.mark.parametrize(
    ("keys", "path"),
    [(["channel/a"], "/settings/notifications#channels"), (["channel/a", "source/b"], "/")],
)
def test_a_message_links_to_the_page_of_its_problems(keys, path):
    changes = (ProblemChange(status="new", key=it, name=it, summary="", since=AT) for it in keys)
    notification = Notification(kind="problems", at=AT, problems=tuple(changes))
    assert link_to("https://cron", notification) == f"https://cron{path}"


def test_a_run_missed_in_an_outage_names_the_misfire_window_and_no_quorum():
    message = text(Notification(kind="missed", at=AT, job="a", state="missed", reason="no_quorum"))
    assert "--misfire-window" in message
    assert "quorum" not in message


def test_the_problem_of_a_missed_run_begins_at_its_scheduled_time():
    due = AT - timedelta(hours=7)
    missed = Notification(kind="missed", at=AT, nominal_time=due, source="schedule")
    assert problem_start(missed) == due
    assert problem_start(replace(missed, kind="failure")) == AT
