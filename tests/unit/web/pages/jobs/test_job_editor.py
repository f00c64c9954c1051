"""The job form as a browser submits it: prefilled steps, schedules, pickers and merged edits."""

from html.parser import HTMLParser

import pytest
from page_visitor import check_html


class FormFields(HTMLParser):
    """The values that a browser would submit from the last form of a page."""

    def __init__(self, page):
        super().__init__()
        self.values, self._select, self._area = {}, "", ""
        check_html(page)
        main = page[: page.index("</main>")]
        self.feed(main[main.rindex("<form") :])

    def handle_starttag(self, tag, attrs):
        attrs = dict(attrs)
        name = attrs.get("name")
        if tag == "select":
            self._select = name
        elif tag == "textarea":
            self._area, self.values[name] = name, ""
        elif tag == "option" and (self._select not in self.values or "selected" in attrs):
            self.values[self._select] = attrs["value"]
        elif tag == "input" and (attrs.get("type", "hidden") == "hidden" or "checked" in attrs):
            self.values[name] = attrs["value"]

    def handle_data(self, data):
        if self._area:
            self.values[self._area] = data.removeprefix("\n")

    def handle_endtag(self, tag):
        self._area = ""


@pytest.fixture
async def admin(visitor):
    await visitor.sign_in()
    return visitor


async def form_at(visitor, path):
    return FormFields(await visitor.text(path)).values


def saved(visitor, name="backup"):
    return visitor.office.replica.state.job_named(name).spec


@pytest.mark.parametrize(
    ("next_path", "location"),
    [("/workflows/{job}", "/workflows/a%20join"), ("//example.invalid/", "/jobs/a%20join")],
)
async def test_a_workflow_step_is_prefilled_and_saved_at_once(admin, next_path, location):
    await admin.office.job("a", tags=["etl"], timezone="Asia/Tokyo")
    await admin.office.job("b on failure")
    query = f"after=a&after=b on failure&after_mode=all&next={next_path}"
    form = await form_at(admin, f"/jobs/new?{query}")
    assert (await admin.post("/jobs/new", form | {"name": "a join"})).headers[
        "Location"
    ] == location
    job = saved(admin, "a join")
    assert [(it.job, it.on) for it in job.after] == [("a", "success"), ("b on failure", "success")]
    assert (job.after_mode, job.schedule) == ("all", ("@manual",))
    assert (job.tags, job.timezone) == (("etl",), "Asia/Tokyo")
