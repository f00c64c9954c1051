"""The commands that the manual shows, for tests that run them."""

import re
import textwrap

from tests import ROOT

DOCS = ROOT / "docs"


def blocks(page, heading):
    """Return the code blocks under a heading of the manual."""
    section = re.split(r"\n##+ ", (DOCS / page).read_text().split(f"# {heading}\n")[1])[0]
    found = re.findall(r"```\w*\n(.*?)```", section, re.DOTALL)
    return [textwrap.dedent(block).strip() for block in found]
