"""The commands that the manual shows, for tests that run them."""

import re
import textwrap

from tests import ROOT

DOCS = ROOT / "docs"


def code_in(text):
    """Return the code blocks of some Markdown, except those marked `text`, which show output."""
    found = re.findall(r"```(\w*)\n(.*?)```", text, re.DOTALL)
    return [textwrap.dedent(block).strip() for language, block in found if language != "text"]


def blocks(page, heading):
    """Return the code blocks under a heading of the manual."""
    return code_in(re.split(r"\n##+ ", (DOCS / page).read_text().split(f"# {heading}\n")[1])[0])
