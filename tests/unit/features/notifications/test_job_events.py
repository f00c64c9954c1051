"""Asking for an alert turns none off, and alerts that are off or reach no channel are reported."""

import json
import re

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.model import JobSpec
from croncord.domain.notifications.alert_gaps import missing_events
from croncord.domain.notifications.model import DEFAULT_KINDS, Notify
from croncord.features.notifications.operations import ChannelDefinition
from croncord.operations import bulk_edit
from croncord.operations import jobs as ops
from croncord.service import alert_routing
from croncord.service.auth.rbac import Caller
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.web.pages.jobs.form import Typed
from croncord.web.pages.jobs.notify_boxes import inherited_by_form
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN

MAIL = {"kind": "email", "to": ["ops@example.com"]}
NO_DEFAULT = "no default channel, so node and cluster alerts reach no channel"


def events(node, name="backup"):
    return node.job(name).notify.on


def set_defaults(croncord, *kinds):
    assert croncord("notification", "settings", *(f"--on={it}" for it in kinds))[0] == 0


def add_channel(croncord, *options):
    return croncord("notification", "set-channel", "ops", "command", "--command", "page", *options)


def limited_token(croncord):
    made = croncord(
        "token", "create", "db", "--role", "operator", "--tag=db", "--run-as=db", "--json"
    )
    return json.loads(made[1])["token"]


@pytest.mark.parametrize(
    ("fields", "missing"),
    [
        ({}, []),
        ({"notify": Notify(on=("success",))}, ["failure"]),
        ({"notify": Notify(on=("success",), muted=True)}, []),
        ({"notify": Notify(on=("failure", "missed")), "expect_within_seconds": 20}, ["late"]),
        (
            {
                "notify": Notify(on=("failure", "missed")),
                "heartbeat": True,
                "schedule": ("@daily",),
            },
            ["late"],
        ),
        ({"notify": Notify(on=("failure",)), "must_end_by": "5s"}, ["too_long"]),
        ({"notify": Notify(on=("failure",), too_long_seconds=5)}, ["too_long"]),
    ],
)
def test_failures_thresholds_and_heartbeats_need_their_events(fields, missing):
    assert missing_events(JobSpec(name="a", script="", **fields), DEFAULT_KINDS) == missing


def test_adding_an_event_keeps_the_default_events(croncord, node):
    add_channel(croncord, "--default")
    node.do(node.backend.job())
    assert "No changes" in croncord("job", "edit", "backup", "--add-notify-on", "failure")[1]
    assert events(node) == ()
    status, out, err = croncord("job", "edit", "backup", "--add-notify-on", "warning")
    assert (status, err) == (0, "")
    assert "notify.on: added warning; no longer follows the cluster's default events" in out
    assert events(node) == (*DEFAULT_KINDS, "warning")
    node.do(node.backend.ran(state="failed"))
    assert "backup failed" in croncord("notification", "list")[1]
    out = croncord("job", "edit", "backup", "--notify-on", "")[1]
    assert "the cluster's default events, instead of failure, recovery" in out


def test_replacing_the_default_events_names_those_that_are_removed(croncord, node):
    node.do(node.backend.job())
    status, out, err = croncord("job", "edit", "backup", "--notify-on", "success")
    assert (status, events(node)) == (0, ("success",))
    assert "added success; removed failure, recovery, missed, lost, late, too_long" in out
    assert "`croncord job edit backup --add-notify-on failure`" in err


def test_the_last_event_cannot_be_removed(croncord, node):
    node.do(node.backend.job(notify={"on": ["failure"]}))
    status, _, err = croncord("job", "edit", "backup", "--remove-notify-on", "failure")
    assert (status, events(node)) == (2, ("failure",))
    assert "--notify-muted" in err


def test_a_bulk_edit_starts_from_the_events_of_each_job(croncord, node):
    for name, own in {"a": [], "b": ["failure", "lost"], "c": ["lost"]}.items():
        node.do(node.backend.job(name=name, notify={"on": own}))
    set_defaults(croncord, "failure", "lost", "warning")
    remove = ("--remove-notify-on", "lost", "--yes")
    status, out, _ = croncord("job", "edit", "a", "c", *remove, "--dry-run")
    assert status == 1
    assert "last event" in out
    assert croncord("job", "edit", "a", "b", *remove)[0] == 0
    assert (events(node, "a"), events(node, "b")) == (("failure", "warning"), ("failure",))


def test_a_limited_account_starts_from_the_clusters_events(croncord, node):
    node.do(node.backend.job(tags=["db"], user="db"))
    set_defaults(croncord, "failure", "warning")
    token = limited_token(croncord)
    assert croncord("job", "edit", "backup", "--add-notify-on", "late", "--token", token)[0] == 0
    assert events(node) == ("failure", "warning", "late")


def test_a_job_file_keeps_its_events_and_gets_a_warning(croncord, node, tmp_path):
    file = tmp_path / "jobs.toml"
    file.write_text(
        '[[jobs]]\nname = "slow"\nscript = "true"\nmust_end_by = "2h"\nnotify.on = ["failure"]\n'
    )
    for options in (["--dry-run"], []):
        status, _, err = croncord("job", "apply", "-f", str(file), *options)
        assert status == 0
        assert "`croncord job edit slow --add-notify-on too_long`" in err
    assert events(node, "slow") == ("failure",)
    assert croncord("job", "edit", "slow", "--add-notify-on", "too_long")[::2] == (0, "")


def test_an_import_warns_if_the_default_events_leave_out_failures(croncord, tmp_path):
    set_defaults(croncord, "late")
    file = tmp_path / "crontab"
    file.write_text("5 4 * * * /bin/true\n")
    status, _, err = croncord("import", "cron", str(file))
    assert status == 0
    assert "the cluster's default events leave out `failure`" in err


async def test_the_response_to_a_save_has_the_warning(backend):
    job = await backend.job(notify={"on": ["success"]})
    [warning] = await backend.services.jobs.checks.saved_warnings(ADMIN, job)
    assert warning.startswith("No alert is sent when a run fails, because notify.on leaves out")


async def test_the_warning_for_a_job_from_git_points_to_the_repository(backend):
    source = await GitSource(backend).create()
    source.push(report='notify.on = ["success"]')
    [warning] = (await source.poll()).warnings
    assert warning.text.endswith("leaves out `failure`. Add it there, in the repository.")
    shown = await backend.services.jobs.checks.warnings(ADMIN, ops.JobQuery(job="report"))
    assert shown.warnings == [warning.text]


def test_doctor_names_the_jobs_whose_alerts_are_off_unless_they_are_muted(croncord, node):
    add_channel(croncord, "--default")
    node.do(node.backend.job(name="own", notify={"on": ["success"]}))
    node.do(node.backend.job(name="follows", expect_within_seconds=3600))
    node.do(node.backend.job(name="muted", notify={"on": ["success"], "muted": True}))
    set_defaults(croncord, "failure")
    assert "default events leave out `late`" in croncord("job", "show", "follows")[2]
    croncord("job", "mute", "own", "--for", "1h")
    status, out, _ = croncord("doctor")
    assert status == 0
    assert "the `failure` alert is turned off for 1 job: own" in out
    assert "the `late` alert is turned off for 1 job: follows" in out
    croncord("job", "mute", "own")
    assert "`failure` alert" not in croncord("doctor")[1]
    assert "No alert" not in croncord("job", "show", "own")[2]


def test_doctor_counts_the_callers_jobs_that_reach_no_channel(croncord, node):
    add_channel(croncord)
    for name, tag in {"routed": "web", "dump": "db", "a": "x", "b": "x", "c": "x"}.items():
        node.do(node.backend.job(name=name, tags=[tag]))
    croncord("notification", "settings", "--route", "tag:web=ops")

    def messages(*options):
        checks = json.loads(croncord("doctor", "--json", *options)[1])
        return [it["message"] for it in checks if it["check"] == "alerts"]

    text = f"there is {NO_DEFAULT}, nor do the alerts of"
    assert messages() == [f"{text} 4 jobs: a, b, c and 1 more"]
    assert messages("--token", limited_token(croncord)) == [f"{text} 1 job: dump"]
    croncord("notification", "settings", "--channel", "ops")
    assert messages() == ["a notification channel receives job failures"]


async def test_the_overview_is_not_set_up_without_a_default_channel(page_client, monkeypatch):
    backend = page_client.backend
    await page_client.sign_in("admin")
    service = backend.notification_service
    await service.put_channel(ADMIN, ChannelDefinition(channel="ops", body=MAIL))
    await backend.job(name="routed", notify={"channels": ["ops"]})
    await backend.job()
    await backend.ran()
    page = await page_client.text("/")
    assert "Getting started" in page
    assert f"{NO_DEFAULT}, nor do the alerts of 1 job: backup." in page
    with monkeypatch.context() as patch:
        patch.delattr(alert_routing, "_Gaps")  # a run is no reason to read the jobs again
        await backend.ran()
        assert NO_DEFAULT in await page_client.text("/")
    for name in "ab":
        await backend.job(name=name)
    assert "3 jobs: a, b, backup." in await page_client.text("/")
    await service.put_settings(ADMIN, {"channels": ["ops"]})
    assert NO_DEFAULT not in await page_client.text("/")


class Form:
    """The job form's events and channels, as a browser without JavaScript submits them."""

    def __init__(self, page_client, page):
        self._client = page_client
        self.ticked = re.findall(r'name="notify.on" value="(\w+)" checked', page)
        self.channels = re.findall(r'name="notify.channels" value="(\w+)" checked', page)
        hidden = re.findall(r'type="hidden" name="([\w.]+)" value="([^"]*)"', page)
        self.fields = {"name": "backup", "script": "true\n", "schedule": "@daily"} | dict(hidden)

    async def submit(self, path, fields=None):
        boxes = [("notify.on", it) for it in self.ticked]
        boxes += [("notify.channels", it) for it in self.channels]
        return await self._client.post(path, [*(self.fields | (fields or {})).items(), *boxes])


@pytest.fixture
async def form(page_client):
    await page_client.sign_in("admin")

    async def opened(path):
        return Form(page_client, await page_client.text(path))

    return opened


def saved(backend, name="backup"):
    job = backend.replica.state.job_named(name)
    return job.version, job.spec.notify.on


async def test_an_unchanged_form_keeps_following_the_default_events(form, backend):
    new = await form("/jobs/new")
    assert tuple(new.ticked) == DEFAULT_KINDS
    await new.submit("/jobs/new")
    edit = await form("/jobs/backup/edit")
    await backend.notification_service.put_settings(ADMIN, {"on": ["failure"]})
    assert (await edit.submit("/jobs/backup/edit")).status == 303
    assert saved(backend) == (1, ())
    copy = await form("/jobs/new?from=backup")
    assert copy.ticked == ["failure"]
    await copy.submit("/jobs/new", {"name": "copy"})
    assert saved(backend, "copy") == (1, ())


@pytest.mark.parametrize("own", [("success", "failure"), DEFAULT_KINDS])
async def test_an_unchanged_form_keeps_a_jobs_own_events(form, backend, own):
    await backend.job(script="true\n", schedule="@daily", must_end_by="2h", notify={"on": own})
    edit = await form("/jobs/backup/edit")
    assert set(edit.ticked) == set(own)
    assert (await edit.submit("/jobs/backup/edit", {"must_end_by": "2h"})).status == 303
    assert saved(backend) == (1, own)


async def test_ticking_a_box_keeps_the_others_and_unticking_it_restores_the_default(form, backend):
    new = await form("/jobs/new")
    new.ticked.append("success")
    await new.submit("/jobs/new")
    assert saved(backend) == (1, (*DEFAULT_KINDS, "success"))
    edit = await form("/jobs/backup/edit")
    edit.ticked.remove("success")
    await edit.submit("/jobs/backup/edit")
    assert saved(backend) == (2, ())


@pytest.mark.parametrize(
    ("fields", "event"),
    [
        ({"expect_within_seconds": "26h"}, "late"),
        ({"heartbeat": "true"}, "late"),
        ({"must_end_by": "06:30"}, "too_long"),
        ({"notify.too_long_seconds": "5m"}, "too_long"),
    ],
)
async def test_a_threshold_or_heartbeat_turns_on_its_alert(form, backend, fields, event):
    new = await form("/jobs/new")
    new.ticked = ["failure", "missed"]
    answer = await new.submit("/jobs/new", fields)
    assert saved(backend) == (1, ("failure", "missed", event))
    assert "turned%20on" in answer.headers["Set-Cookie"]


async def test_an_alert_that_the_form_turned_on_can_be_turned_off(form, page_client, backend):
    await backend.job(notify={"on": ["failure"]})
    edit, deadline = await form("/jobs/backup/edit"), {"must_end_by": "06:30"}
    checked = await edit.submit("/jobs/check?job=backup", deadline)
    edit = Form(page_client, await checked.text())
    assert edit.ticked == ["failure", "too_long"]
    edit.ticked.remove("too_long")
    await edit.submit("/jobs/backup/edit", deadline)
    assert saved(backend) == (2, ("failure",))
    assert "No alert is sent when a run takes too long" in await page_client.text("/jobs/backup")


async def test_a_review_keeps_following_the_default_events(form, page_client, backend):
    await backend.job()
    edit = await form("/jobs/backup/edit")
    review = await edit.submit("/jobs/backup/edit/review", {"must_end_by": "06:30"})
    await Form(page_client, await review.text()).submit("/jobs/backup/edit", {"script": "date"})
    assert saved(backend) == (2, ())


async def test_a_form_without_events_is_saved_only_if_it_is_muted(form, page_client, backend):
    new = await form("/jobs/new")
    new.ticked = []
    answer = await new.submit("/jobs/new")
    page = await answer.text()
    assert (answer.status, Form(page_client, page).ticked) == (422, [])
    assert "select at least one event" in page
    await new.submit("/jobs/new", {"notify.muted": "true"})
    assert backend.replica.state.job_named("backup").spec.notify == Notify(muted=True)


async def route(backend):
    """`ops` is the default channel, and `dba` that of the tag `db`."""
    service = backend.notification_service
    for name in ("ops", "dba", "pager"):
        await service.put_channel(ADMIN, ChannelDefinition(channel=name, body=MAIL))
    routes = [{"tag": "db", "channels": ["dba"]}]
    await service.put_settings(ADMIN, {"channels": ["ops"], "routes": routes})
    await backend.job(name="plain", script="true\n", schedule="@daily")
    await backend.job(name="dump", tags=["db"], user="db")
    await backend.job(name="own", notify={"channels": ["dba"]})


def channels(backend, *names):
    return [backend.replica.state.job_named(it).spec.notify.channels for it in names]


def limited(role, tag):
    return Caller("limited", "viewer", "", grants=(Grant(role=role, tags=(tag,)),))


def test_adding_a_channel_keeps_the_routed_or_default_ones(croncord, node):
    node.do(route(node.backend))
    assert "No changes" in croncord("job", "edit", "plain", "--add-notify-channel", "ops")[1]
    add = ("--add-notify-channel", "pager")
    status, out, _ = croncord("job", "edit", "dump", *add, "--token", limited_token(croncord))
    assert status == 0
    assert "added pager; no longer follows the routed or default channels" in out
    assert croncord("job", "edit", "plain", "own", *add, "--yes")[0] == 0
    found = channels(node.backend, "dump", "plain", "own")
    assert found == [("dba", "pager"), ("ops", "pager"), ("dba", "pager")]


def test_an_explicit_list_replaces_the_channels(croncord, node):
    node.do(route(node.backend))
    out = croncord("job", "edit", "dump", "--notify-channel", "pager")[1]
    assert "added pager; removed dba" in out
    assert croncord("job", "edit", "own", "--notify-channel", "")[0] == 0
    assert channels(node.backend, "dump", "own") == [("pager",), ()]


def test_a_new_tag_does_not_route_an_added_channel_away(croncord, node):
    node.do(route(node.backend))
    croncord("job", "edit", "plain", "--add-tag", "db", "--add-notify-channel", "ops")
    assert channels(node.backend, "plain") == [("ops",)]


def test_the_last_channel_cannot_be_removed_if_a_route_brings_it_back(croncord, node):
    node.do(route(node.backend))
    status, _, err = croncord("job", "edit", "dump", "--remove-notify-channel", "dba")
    assert (status, node.backend.replica.state.job_named("dump").version) == (2, 1)
    assert "--notify-channel ''" in err


def test_a_job_follows_the_defaults_again_without_its_own_channel(croncord, node):
    node.do(route(node.backend))
    status, out, _ = croncord("job", "edit", "own", "--remove-notify-channel", "dba")
    assert (status, channels(node.backend, "own")) == (0, [()])
    assert "the routed or default channels, instead of dba" in out


async def test_the_bulk_api_starts_from_the_channels_of_each_job(backend):
    await route(backend)
    names = ("plain", "dump", "own")

    async def edit(**changes):
        jobs = tuple(bulk_edit.BulkTarget(job=it) for it in names)
        body = bulk_edit.BulkEditBody(jobs=jobs, changes=bulk_edit.BulkChanges(**changes))
        report = await backend.services.get(BulkEditService).edit(
            ADMIN, bulk_edit.BulkEdit(body=body)
        )
        return [it.result for it in report.items]

    assert await edit(remove_channels=("dba",)) == ["unchanged", "rejected", "updated"]
    await edit(add_tags=("nightly",))
    assert channels(backend, *names) == [(), (), ()]
    await edit(add_channels=("pager",))
    assert channels(backend, *names) == [("ops", "pager"), ("dba", "pager"), ("ops", "pager")]


async def test_a_limited_account_learns_only_the_routing_of_its_jobs(backend):
    await route(backend)
    await backend.job(name="unused", tags=["db"], notify={"channels": ["pager"]})
    state = backend.replica.state

    async def seen(role):
        query = ops.NotifyDefaultsQuery()
        found = await backend.services.jobs.checks.notify_defaults(limited(role, "db"), query)
        return {state.jobs[key].name: it for key, it in found.channels.items()}

    assert await seen("operator") == {"dump": ["dba"], "unused": ["dba"]}
    assert await seen("viewer") == {"dump": ["dba"], "unused": []}
    shown = inherited_by_form(Typed({"tags": "db"}), limited("operator", "web"), state.notify_rule)
    assert shown["notify.channels"] == ("ops",)


async def test_an_unchanged_selection_keeps_following_the_routing(form, backend):
    await route(backend)
    edit = await form("/jobs/plain/edit")
    assert edit.channels == ["ops"]
    assert (await edit.submit("/jobs/plain/edit", {"name": "plain", "tags": "db"})).status == 303
    assert channels(backend, "plain") == [()]
    assert (await form("/jobs/plain/edit")).channels == ["dba"]


async def test_ticking_a_channel_keeps_the_others_also_through_a_review(form, page_client, backend):
    await route(backend)
    for ticked, stored in ((["ops", "pager"], ("ops", "pager")), (["ops"], ())):
        edit = await form("/jobs/plain/edit")
        edit.channels = ticked
        review = await edit.submit("/jobs/plain/edit/review", {"name": "plain"})
        await Form(page_client, await review.text()).submit("/jobs/plain/edit", {"script": "date"})
        assert channels(backend, "plain") == [stored]


async def test_ticking_a_channel_keeps_the_route_of_a_typed_tag(form, backend):
    await route(backend)
    new = await form("/jobs/new")
    new.channels.append("pager")
    await new.submit("/jobs/new", {"tags": "db"})
    assert channels(backend, "backup") == [("ops", "pager", "dba")]


async def test_a_form_without_channels_does_not_fall_back_to_the_defaults(form, backend):
    await route(backend)
    edit = await form("/jobs/own/edit")
    edit.channels = []
    answer = await edit.submit("/jobs/own/edit", {"name": "own"})
    assert "select at least one channel" in await answer.text()
    assert channels(backend, "own") == [("dba",)]
