"""The changelog stays short enough to read before an upgrade."""

from tests import ROOT


def test_the_newest_section_is_short():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert len(newest.split()) <= 600, "move details to docs/reference/upgrades.md"
