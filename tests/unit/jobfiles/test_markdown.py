import re

import pytest

from croncord.jobfiles.markdown import BYTES_MAX, plan_markdown
from croncord.operations import job_plans as ops

CODE_BLOCK = re.compile(r"^(`{3,})\w+\n.*?^ {0,3}\1`* *$", re.DOTALL | re.MULTILINE)


def item(text, change="update"):
    return ops.PlannedChange(
        job=text,
        change=change,
        renamed_from=text,
        version=1,
        file=text,
        line=1,
        differences=[ops.FieldDifference(field=text, before=text, after=[text])],
        script_diff=f" {text}\n+{text}\n",
        runs=None,
        warnings=[text],
    )


def plan(text, count=1):
    error = ops.PlanError(
        job=text, file=text, line=1, field="", message=text, hint=text, status=422
    )
    return ops.Plan(
        can_apply=False,
        applied=False,
        items=[item(text)] * count + [item("last", "delete")],
        errors=[error] * count,
        notes=[text] * count,
    )


@pytest.mark.parametrize("text", ["```", "a\n````\n@team | <b>", "\r```\r# x", "\x1b[2J\u202e"])
def test_text_of_users_stays_inside_code_blocks(text):
    markdown = plan_markdown(plan(text))
    assert CODE_BLOCK.sub("", markdown) == CODE_BLOCK.sub("", plan_markdown(plan("plain")))
    assert markdown.replace("\n", "").isprintable()


@pytest.mark.parametrize(
    ("text", "count"),
    [("a", 5000), ("😀" * 5000, 50), ("`" * 5000, 50), ("x\n" * 50_000, 1)],
    ids=range(4),
)
def test_a_large_plan_fits_a_comment_and_still_shows_deletions(text, count):
    markdown = plan_markdown(plan(text, count))
    assert len(markdown.encode()) <= BYTES_MAX < 65_536
    assert f"{count} to update, 1 to delete" in markdown
    assert "\n- delete last" in markdown
    outside = CODE_BLOCK.sub("", markdown)
    assert "Not shown" in outside
    assert "```" not in outside
