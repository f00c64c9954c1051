"""Rows and sections are rendered again only when they change, and know nothing of their reader."""

from collections import Counter
from datetime import timedelta

import jinja2
import pytest

from croncord.logs.history import run_history
from croncord.service.cache import Cache
from croncord.service.jobs import kept_views
from croncord.web.pages.kept import KeptTemplates
from tests.support.backend.planner import planner_backend
from tests.support.builders import NOON
from tests.support.web.page_client import open_pages

TEMPLATES = {
    "macros.html": "",
    "reader.html": "{{ caller }}",
    "age.html": "{{ relative(when) }}",
    "date.html": "{{ today }}",
}


def kept_at(cache, now=NOON):
    environment = jinja2.Environment(
        loader=jinja2.DictLoader(TEMPLATES), undefined=jinja2.StrictUndefined, autoescape=True
    )
    constants = {"root": "", "zone": "UTC", "today": now.date()}
    return KeptTemplates(cache, environment, constants, now, None)


def test_a_kept_template_cannot_read_the_caller():
    with pytest.raises(jinja2.UndefinedError):
        kept_at(Cache())("reader.html", "subject")


def test_a_relative_time_is_rendered_again_when_its_text_changes():
    cache = Cache()
    moments = [NOON + timedelta(seconds=it) for it in (61, 119, 120)]
    first, same, later = (kept_at(cache, now)("age.html", 1, when=NOON) for now in moments)
    assert (first, later) == ("1 min ago", "2 min ago")
    assert same is first


def test_a_row_that_says_today_is_rendered_again_on_the_next_day():
    cache, tomorrow = Cache(), NOON + timedelta(days=1)
    assert kept_at(cache)("date.html", 1) == str(NOON.date())
    assert kept_at(cache, tomorrow)("date.html", 1) == str(tomorrow.date())


@pytest.mark.heavy
async def test_after_a_run_only_its_job_is_read_and_rendered_again(monkeypatch):
    work = Counter()

    def count(owner, name, label):
        original = getattr(owner, name)

        def counting(*arguments, **options):
            work[label(*arguments)] += 1
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, counting)

    async with planner_backend() as backend, open_pages(backend) as pages:
        await pages.sign_in()
        for name in ("a", "b", "c", "d", "e"):
            await backend.job(name)
            await backend.ran(name)
        for path in ("/jobs", "/runs", "/jobs/a"):
            await pages.text(path)
        await backend.ran("e")
        count(KeptTemplates, "_render", lambda _self, _key, _stamp, template, _inputs: template)
        count(kept_views, "job_view", lambda *_: "job view")
        count(run_history.RunHistoryStore, "newest", lambda *_: "history")
        for path in ("/jobs", "/runs", "/jobs/a"):
            await pages.text(path)
    assert work == {"job view": 1, "history": 1, "job_row.html": 1, "run_row.html": 1}
