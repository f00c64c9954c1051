"""The job form as a browser submits it: prefilled steps, schedules, pickers and merged edits."""

import re
from html.parser import HTMLParser

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.field_table import FIELDS, value_of
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from croncord.service.jobs.views import spec_json
from croncord.state.tables.job_versions import VERSIONS_KEPT
from croncord.web.pages.jobs.form_parts.search_words import SYNONYMS
from tests.support.backend.services import ADMIN, OPERATOR, PASSWORD
from tests.support.servers.url_target import run_script, url_target
from tests.support.web.every_field import VARIANTS, save_variant
from tests.support.web.page_client import check_html, refused

pytestmark = pytest.mark.heavy

EDIT = "/jobs/backup/edit"


class FormFields(HTMLParser):
    """The values that a browser would submit from the last form of a page."""

    def __init__(self, page):
        super().__init__()
        self.values, self._select, self._area = {}, "", ""
        self._disabled_depth = 0
        check_html(page)
        main = page[: page.index("</main>")]
        self.feed(main[main.rindex("<form") :])

    def handle_starttag(self, tag, attrs):
        attrs = dict(attrs)
        name = attrs.get("name")
        if tag == "fieldset" and (self._disabled_depth or "disabled" in attrs):
            self._disabled_depth += 1
        if self._disabled_depth or (not name and tag != "option"):
            return
        if tag == "select":
            self._select = name
        elif tag == "textarea":
            self._area, self.values[name] = name, ""
        elif tag == "option" and (self._select not in self.values or "selected" in attrs):
            self.values[self._select] = attrs["value"]
        elif tag == "input" and (attrs.get("type", "hidden") == "hidden" or "checked" in attrs):
            self.values[name] = ", ".join(filter(None, (self.values.get(name), attrs["value"])))

    def handle_data(self, data):
        if self._area:
            self.values[self._area] = data.removeprefix("\n")

    def handle_endtag(self, tag):
        self._area = ""
        if tag == "fieldset" and self._disabled_depth:
            self._disabled_depth -= 1


@pytest.fixture
async def admin(page_client):
    await page_client.sign_in()
    return page_client


async def form_at(page_client, path):
    return FormFields(await page_client.text(path)).values


def saved(page_client, name="backup"):
    return page_client.backend.replica.state.job_named(name).spec


@pytest.mark.parametrize(
    ("next_path", "location"),
    [("/workflows/{job}", "/workflows/a%20join"), ("//example.invalid/", "/jobs/a%20join")],
)
async def test_a_workflow_step_is_prefilled_and_saved_at_once(admin, next_path, location):
    await admin.backend.job("a", tags=["etl"], timezone="Asia/Tokyo")
    await admin.backend.job("b on failure")
    query = f"after=a&after=b on failure&after_mode=all&next={next_path}"
    form = await form_at(admin, f"/jobs/new?{query}") | {"script": "true"}
    assert (await admin.post("/jobs/new", form | {"name": "a join"})).headers[
        "Location"
    ] == location
    job = saved(admin, "a join")
    assert [(it.job, it.on) for it in job.after] == [("a", "success"), ("b on failure", "success")]
    assert (job.after_mode, job.schedule) == ("all", ("@manual",))
    assert (job.tags, job.timezone) == (("etl",), "Asia/Tokyo")


async def test_an_english_schedule_is_stored_as_cron_in_the_viewers_time_zone(admin):
    admin.client.session.cookie_jar.update_cookies({"croncord_zone": "Europe%2FBerlin"})
    form = await form_at(admin, "/jobs/new") | {"name": "backup", "script": "true"}
    page = await refused(await admin.post("/jobs/new", form | {"schedule": "daily at 8"}))
    assert "1 error to fix" in page
    assert "has no time of day" in page
    assert FormFields(page).values["schedule"] == "daily at 8"
    await admin.post("/jobs/new", form | {"schedule": "weekdays 8:00\n@monthly"})
    assert saved(admin).schedule == ("0 8 * * 1-5", "@monthly")
    assert saved(admin).timezone == "Europe/Berlin"


def in_use(page):
    """Return the titles of the settings that are visible without opening “Add a setting”."""
    visible = page[page.index('id="in-use"') : page.index('id="more-settings"')]
    return re.findall(r'data-setting="(.*?)"', visible)


async def test_settings_with_values_or_errors_are_visible(admin):
    assert in_use(await admin.text("/jobs/new")) == []
    await admin.backend.job(timeout_seconds=90, retries={"count": 3, "backoff": 3})
    page = await admin.text(EDIT)
    assert in_use(page) == ["Retry delay"]
    form = FormFields(page).values | {"nice": "x", "owner": "ops", "wait_for.0.job": "extract"}
    page = await refused(await admin.post(EDIT, form))
    assert in_use(page) == ["Owner", "Retry delay", "Nice", "Wait for jobs or files"]


async def test_an_old_version_shows_the_settings_that_saving_it_would_remove(admin):
    await admin.backend.job()
    await others_save(admin, container={"image": "tools:1"})
    assert in_use(await admin.text(f"{EDIT}?version=1")) == ["Container image"]


async def test_every_field_has_one_control_and_a_search_finds_it_by_name(admin):
    await admin.backend.put_calendar("holidays", {"weekdays": ["sun"]})
    page = await admin.text("/jobs/new")
    check_html(page)
    searchable = {word for it in re.findall(r'data-words="(.*?)"', page) for word in it.split()}
    for field in FIELDS:
        assert f'id="f-{re.sub("[._]", "-", field.name)}"' in page, field.name
        assert field.name in {*searchable, "name"}
    assert SYNONYMS.keys() <= searchable


async def test_the_alert_fields_are_open_only_if_one_is_in_use(admin):
    await admin.backend.job(expect_within_seconds=3600)
    assert 'id="alerts" open' in await admin.text(EDIT)
    for path in ("/jobs/new", "/jobs/new?heartbeat=true"):
        assert 'id="alerts">' in await admin.text(path)


async def test_the_heartbeat_url_opens_a_form_that_saves_a_heartbeat_job(admin):
    page = await admin.text("/jobs/new?heartbeat=true")
    assert "<h1>New heartbeat job</h1>" in page
    form = FormFields(page).values | {"name": "backup"}
    assert (await admin.post("/jobs/new", form)).status == 307
    assert (saved(admin).heartbeat, saved(admin).script) == (True, "")


@pytest.mark.parametrize(
    ("target", "choice", "settings"),
    [
        ({}, "any", []),
        ({"nodes": ["n2"]}, "node:n2", []),
        ({"nodes": ["gone"]}, "node:gone", []),
        ({"every_node": True}, "every", []),
        ({"nodes": ["n2", "n1"]}, "selected", ["Nodes"]),
        ({"nodes": ["n1"], "every_node": True}, "selected", ["Nodes"]),
        ({"labels": {"disk": "ssd"}, "strategy": "hash"}, "any", ["Labels", "Node selection"]),
    ],
)
async def test_run_on_shows_the_target_and_saving_keeps_it(admin, target, choice, settings):
    await admin.backend.job(target=target)
    before, page = saved(admin), await admin.text(EDIT)
    form = FormFields(page).values
    assert (form["run_on"], in_use(page)) == (choice, settings)
    assert (await admin.post(EDIT, form | {"owner": "ops"})).status == 303
    assert {*saved(admin).target.nodes} == {*before.target.nodes}
    assert replace(saved(admin).target, nodes=()) == replace(before.target, nodes=())


async def test_run_on_changes_only_the_nodes_also_through_the_review(admin):
    await admin.backend.job(target={"nodes": ["n1", "n2"], "labels": {"disk": "ssd"}})
    for choice, nodes, is_every in (("node:n2", ("n2",), False), ("every", (), True)):
        review = await admin.post(f"{EDIT}/review", await form_at(admin, EDIT) | {"run_on": choice})
        await admin.post(EDIT, FormFields(await review.text()).values)
        target = saved(admin).target
        assert (target.nodes, target.every_node) == (nodes, is_every)
        assert target.labels == {"disk": "ssd"}


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"run_on": "selected"}, "select nodes, or enter labels"),
        ({"run_on": "node:n1", "target.nodes": "n2"}, "differs from what you chose"),
    ],
)
async def test_run_on_reports_a_choice_that_the_nodes_contradict(admin, changes, error):
    await admin.backend.job()
    page = await refused(await admin.post(EDIT, await form_at(admin, EDIT) | changes))
    assert error in page
    assert in_use(page) == ["Nodes"]


async def test_the_preview_names_the_nodes_unless_run_on_says_it_all(admin):
    for query, expected in (
        ("", ""),
        ("target.nodes=n2", ""),
        ("target.nodes=n2&target.nodes=gone", "1 of 2 nodes matches: n2."),
        ("target.labels=gpu%3Dyes", "the job's runs would be missed"),
    ):
        page = await admin.text(f"/jobs/preview?schedule=@daily&{query}")
        assert expected in page
        assert ("nodes match" in page) == bool(expected), query


async def test_a_new_job_starts_with_an_empty_script_which_cannot_be_saved(admin):
    form = await form_at(admin, "/jobs/new") | {"name": "backup"}
    assert not form["script"]
    page = await refused(await admin.post("/jobs/new", form))
    assert "1 error to fix" in page
    assert "is empty" in page


@pytest.mark.parametrize("script", ["tr -d '\r'\n", "sed 's/\r/␍/'\n", "echo ␍\n"])
async def test_editing_keeps_carriage_returns_apart_from_their_symbol(admin, script):
    await admin.backend.job(script=script)
    form = await form_at(admin, EDIT)
    assert "\r" not in form["script"].replace("\r\n", "\n")
    await admin.post(EDIT, form | {"script": form["script"] + "date\r\n"})
    assert saved(admin).script == script + "date\n"


async def test_merge_keeps_the_carriage_returns_of_a_newer_script(admin):
    await admin.backend.job()
    form = await form_at(admin, EDIT)
    await admin.post(EDIT, form | {"script": "tr -d '\r'\n"})
    await admin.post(EDIT, form | {"owner": "ops"})
    assert (saved(admin).script, saved(admin).owner) == ("tr -d '\r'\n", "ops")


async def test_the_url_template_becomes_the_script_without_javascript(admin, tmp_path):
    with url_target() as target:
        call = {
            "call.url": f"{target.url}/hook?key=${{TOKEN}}",
            "call.method": "POST",
            "call.headers": "Authorization: Bearer ${TOKEN}\r\nX-Price: $5 $HOME\r\n",
            "call.body": '{"a":\r\n"${TOKEN} $${TOKEN} $TOKEN"}',
            "call.statuses": "200, 3XX",
            "call.expected_text": "fine",
        }
        await admin.post("/jobs/new", await form_at(admin, "/jobs/new") | {"name": "backup"} | call)
        assert run_script(saved(admin).script, tmp_path, TOKEN="hush").returncode == 0
    ((method, path, headers, body),) = target.requests
    assert (method, path, body) == ("POST", "/hook?key=hush", b'{"a":\n"hush ${TOKEN} $TOKEN"}')
    sent = [headers[it] for it in ("Authorization", "X-Price", "Content-Type")]
    assert sent == ["Bearer hush", "$5 $HOME", "application/json"]


@pytest.mark.parametrize(
    ("field", "text", "error"),
    [
        ("call.url", "http://localhost", "would replace the script"),
        ("call.url", "localhost", "must begin with http://"),
        ("call.headers", "Accept", "header 1 must have the form"),
        ("call.timeout", "soon", "soon"),
    ],
)
async def test_the_url_template_reports_errors_and_keeps_a_typed_script(admin, field, text, error):
    await admin.backend.job(script="echo mine")
    page = await refused(await admin.post(EDIT, await form_at(admin, EDIT) | {field: text}))
    assert re.search(
        f'id="f-{field.replace(".", "-")}-error">(?:(?!</div>).)*{error}', page, re.DOTALL
    )
    assert in_use(page) == ["Call a URL"]
    assert FormFields(page).values["script"] == saved(admin).script == "echo mine"


async def test_the_form_submits_no_field_that_an_earlier_member_would_ignore(admin, monkeypatch):
    await admin.backend.job(script="echo mine")
    everything = await form_at(admin, EDIT)
    before = saved(admin)
    monkeypatch.setattr(
        "croncord.domain.jobs.field_table._level", lambda name: 8 if name == "recovery" else 7
    )
    admin.backend.replica.state.level = 7
    form = await form_at(admin, EDIT)
    assert everything.keys() - form.keys() == {"recovery"}
    assert (await admin.post(EDIT, form | {"description": "new"})).status == 303
    assert saved(admin) == replace(before, description="new")


async def test_pickers_offer_only_what_the_user_may_see(page_client):
    backend = page_client.backend
    for team in ("ours", "theirs"):
        secret = SecretDefinition(secret=team.upper(), body={"value": "hush-hush", "tags": [team]})
        await backend.services.get(SecretService).put(ADMIN, secret)
        for number in range(12):
            await backend.job(f"{team}-{number}", tags=[team])
    await backend.add_user("pat", grants=(Grant(role="operator", tags=("ours",)),))
    await page_client.post("/login", name="pat", password=PASSWORD)
    for query, names in (
        ("field=after&q=RS-1", ["ours-1", "ours-10", "ours-11"]),
        ("field=tags", ["ours"]),
        ("field=secrets", ["OURS"]),
    ):
        assert (
            re.findall(r'value="(.*?)"', await page_client.text(f"/suggestions?{query}")) == names
        )
    assert "and 2 more" in await page_client.text("/suggestions?field=after")
    page = await page_client.text("/jobs/new")
    assert 'name="tags" value="ours"' in page.partition('id="more-settings"')[0]
    await page_client.text("/suggestions?field=users", status=422)
    await page_client.text("/jobs/new?after=theirs-1", status=404)


async def others_save(page_client, **fields):
    await page_client.backend.services.jobs.patch(ADMIN, "backup", fields)


@pytest.mark.parametrize("is_reviewed", [False, True])
async def test_changes_to_different_fields_are_merged(admin, is_reviewed):
    await admin.backend.job(description="two\nlines", parameters=[{"name": "OLD"}])
    form = await form_at(admin, EDIT)
    form |= {"script": "mine\r\n", "retries.count": "2", "timeout_seconds": "2h"}
    await others_save(
        admin, schedule="@weekly", retries={"backoff": 3}, timeout_seconds=7200, parameters=[]
    )
    if is_reviewed:
        form = FormFields(await (await admin.post(f"{EDIT}/review", form)).text()).values
    assert (await admin.post(EDIT, form)).status == 303
    job = saved(admin)
    assert (job.script, job.schedule, job.parameters) == ("mine\n", ("@weekly",), ())
    assert (job.retries.count, job.retries.backoff, job.description) == (2, 3, "two\nlines")


async def conflicts_of(page_client, form):
    page = await refused(await page_client.post(EDIT, form), 412)
    return set(re.findall(r'name="keep\.(.*?)"', page)), FormFields(page).values


@pytest.mark.full
async def test_a_field_that_both_changed_needs_a_choice_for_the_current_version(admin):
    await admin.backend.job()
    form = await form_at(admin, EDIT) | {"script": "mine", "owner": "me", "nice": "5"}
    await others_save(admin, script="theirs", owner="them", schedule="@weekly")
    for _ in range(2):
        conflicts, form = await conflicts_of(admin, form)
        assert conflicts == {"script", "owner"}
    await others_save(admin, script="newer")
    _, form = await conflicts_of(admin, form | {"keep.script": "mine:2", "keep.owner": "saved:2"})
    await admin.post(EDIT, form | {"keep.script": "mine:3", "keep.owner": "saved:3"})
    job = saved(admin)
    assert (job.script, job.owner, job.nice, job.schedule) == ("mine", "them", 5, ("@weekly",))


async def test_without_the_opened_version_every_difference_needs_a_choice(admin):
    await admin.backend.job()
    form = await form_at(admin, EDIT) | {"script": "mine"}
    for number in range(VERSIONS_KEPT):
        await others_save(admin, owner=str(number))
    assert (await conflicts_of(admin, form))[0] == {"script", "owner"}


async def test_saving_keeps_a_pause_that_began_after_the_form_was_opened(admin):
    await admin.backend.job()
    form = await form_at(admin, EDIT)
    await admin.backend.services.jobs.pause(ADMIN, "backup")
    await admin.post(EDIT, form | {"owner": "me"})
    assert (saved(admin).owner, saved(admin).paused) == ("me", True)
    await admin.post(EDIT, await form_at(admin, EDIT) | {"paused": ""})
    assert not saved(admin).paused


async def test_the_form_ends_another_users_pause_that_it_showed(admin):
    await admin.backend.job()
    await admin.backend.services.jobs.pause(OPERATOR, "backup")
    form = await form_at(admin, EDIT) | {"paused": ""}
    checked = await admin.post("/jobs/check?job=backup", form)
    assert "stays paused" not in await checked.text()
    await admin.post(EDIT, form)
    assert not saved(admin).paused


async def test_an_unchanged_form_or_restore_reports_no_new_version(admin):
    await admin.backend.job()
    for path, form in ((EDIT, await form_at(admin, EDIT)), ("/jobs/backup/versions/1/restore", {})):
        await admin.post(path, form)
        assert "Nothing was changed" in await admin.text("/jobs/backup")
    assert admin.backend.replica.state.job_named("backup").version == 1


async def test_an_unchanged_field_follows_a_renamed_upstream_job(admin):
    await admin.backend.job("extract")
    await admin.backend.job(after=["extract"])
    form = await form_at(admin, EDIT)
    await admin.backend.services.jobs.patch(ADMIN, "extract", {"name": "fetch"})
    await admin.post(EDIT, form | {"owner": "me"})
    assert (saved(admin).owner, saved(admin).after[0].job) == ("me", "fetch")


async def test_the_form_of_a_renamed_job_is_still_saved(admin):
    await admin.backend.job()
    form = await form_at(admin, EDIT)
    await others_save(admin, name="archive")
    assert (await admin.post(EDIT, form | {"owner": "me"})).headers["Location"] == "/jobs/archive"
    assert saved(admin, "archive").owner == "me"


async def test_untouched_fields_keep_their_exact_values(admin):
    await admin.backend.job(
        "app-1.0",
        working_directory="/opt/app-2.0",
        description="From a job file.\n",
        script="tr -d '\r'\n",
        parameters=[{"name": "SEPARATOR", "default": "; "}],
    )
    before, path = saved(admin, "app-1.0"), "/jobs/app-1.0/edit"
    form = await form_at(admin, path)
    assert (form["name"], form["working_directory"]) == ("app-1.0", "/opt/app-2.0")
    form["script"] = re.sub("[\r\n]", "\r\n", form["script"])
    assert (await admin.post(path, form)).status == 303
    assert saved(admin, "app-1.0") == before


@pytest.mark.parametrize("definition", VARIANTS)
@pytest.mark.parametrize("is_reviewed", [False, True])
async def test_an_edit_changes_no_other_field(admin, definition, is_reviewed):
    job = await save_variant(admin.backend, definition)
    before, path = saved(admin, job.name), f"/jobs/{job.id}/edit"
    form = await form_at(admin, path) | {"owner": "someone else"}
    if is_reviewed:
        form = FormFields(await (await admin.post(f"{path}/review", form)).text()).values
    assert (await admin.post(path, form)).status == 303
    assert saved(admin, job.name) == replace(before, owner="someone else")


@pytest.mark.parametrize("definition", VARIANTS)
async def test_no_field_in_use_is_behind_add_a_setting(admin, definition):
    job = await save_variant(admin.backend, definition)
    page, fields = await admin.text(f"/jobs/{job.id}/edit"), spec_json(saved(admin, job.name))
    offered = page[page.index('id="more-settings"') :]
    changed = {it.name for it in FIELDS if value_of(fields, it.name) != value_of({}, it.name)}
    for name in changed - {"target.nodes"}:  # “Run on” shows a single node
        assert f'id="f-{re.sub("[._]", "-", name)}"' not in offered, name


async def test_a_parameter_is_one_line_unless_there_is_an_error(admin):
    await admin.backend.job(parameters=[{"name": "REGION"}])
    page = await admin.text(EDIT)
    assert re.search(r'"entry parameter">\s*<summary>Parameter 1: <code>REGION', page)
    form = FormFields(page).values | {"parameters.0.pattern": "("}
    assert '"entry parameter" open>' in await refused(await admin.post(EDIT, form))


async def test_a_job_becomes_a_heartbeat_job_and_gets_a_script_again(admin):
    await admin.backend.job(schedule="@daily")
    for changes, expected in (
        ({"heartbeat": "true", "ping_grace_seconds": "5m"}, (True, 300, "")),
        ({"owner": "ada"}, (True, 300, "")),
        ({"heartbeat": "", "script": "ls"}, (False, None, "ls")),
    ):
        review = await admin.post(f"{EDIT}/review", await form_at(admin, EDIT) | changes)
        assert (await admin.post(EDIT, FormFields(await review.text()).values)).status == 303
        job = saved(admin)
        assert (job.heartbeat, job.ping_grace_seconds, job.script) == expected
