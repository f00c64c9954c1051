"""The generated pages of the manual are current and complete."""

import re
from enum import StrEnum

import pytest

from croncord.domain.runs.lifecycle import Reason
from croncord.web.manual.markdown import render
from croncord.web.manual.sources import Sources
from docs.generate.docstrings import describe
from docs.generate.markdown import IncompleteReference, sentence, table
from docs.generate.pages import existing_pages, generated_pages
from tests import ROOT


@pytest.mark.full
@pytest.mark.heavy
def test_generated_pages_are_current_and_none_is_left_over(monkeypatch):
    monkeypatch.setenv("COLUMNS", "37")  # the pages do not depend on the terminal
    wanted, found = generated_pages(), existing_pages()
    outdated = [it.name for it in wanted | found if wanted.get(it) != found.get(it)]
    assert outdated == [], "run python docs/make_reference.py"


def test_the_anchor_of_each_reason_is_its_own_row():
    html = render(Sources(ROOT), "reference/states").html
    reasons = html.partition('id="reasons"')[2].partition("<h2")[0]
    assert set(re.findall(r'<tr id="(\w+)"', reasons)) == set(Reason)


class Color(StrEnum):
    RED = "red"
    """like a tomato"""
    GREEN = "green"


def test_a_member_without_a_description_is_refused():
    assert describe(Color, "RED") == "Like a tomato."
    with pytest.raises(IncompleteReference, match=r"Color\.GREEN has no description"):
        describe(Color, "GREEN")


def test_help_text_does_not_become_markup():
    about = sentence("use --sort=-NAME, *.txt or `a|*` in <dir>", of="--sort")
    row = table(["Help"], [[about]]).splitlines()[-1]
    assert row == r"| Use `--sort=-NAME`, \*.txt or `a\|*` in \<dir>. |"
