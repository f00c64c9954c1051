"""The changelog stays short enough to read before an upgrade."""

from tests import ROOT


def test_the_newest_section_is_short():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert len(newest.split()) <= 600, "move details to docs/reference/upgrades.md"


def test_the_changelog_and_the_upgrade_notes_are_short():
    assert len((ROOT / "CHANGELOG.md").read_text().split()) < 3000
    assert len((ROOT / "docs/reference/upgrades.md").read_text().split()) < 1200
