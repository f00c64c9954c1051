"""Every form of the pages does its work in a browser that runs no scripts."""

import pytest

from tests.support.backend.sample_data import fill
from tests.support.web.page_forms import FORMS
from tests.support.web.page_states import STATES
from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

PARTS = {"POST /jobs/check", "POST /jobs/try"}
"""With scripts their answers are parts of the form, and looked at there."""


async def test_every_form_works(browser):
    async with player(browser, fill, java_script_enabled=False) as person:
        person.watched.expect_status(404, 503)
        for route, line in FORMS.items():
            await person.play(line)
            assert person.backend.shown in {*STATES, *PARTS}, route


async def test_a_run_group_is_created_killed_and_continued(browser):
    async with player(browser, fill, java_script_enabled=False) as person:
        await person.play(
            "/jobs/new | fill Name: shops | fill Script: true | add Items"
            " | fill Items: eu, us | fill Canary runs: 1 | press Save and run"
            " | press Kill group | press Kill group | see 2 killed | press Rerun group"
        )
        state = person.backend.replica.state
        runs = state.runs_of_job(state.job_named("shops").id)
        assert {(run.item, bool(run.turn)) for run in runs} == {("eu", True), ("us", False)}
