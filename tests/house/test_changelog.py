"""The past is in the changelog and the upgrade notes, which stay short enough to read."""

import re

from tests import ROOT


def test_the_newest_section_is_short():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert len(newest.split()) <= 600, "move details to docs/reference/upgrades.md"


def test_the_changelog_and_the_upgrade_notes_are_short():
    assert len((ROOT / "CHANGELOG.md").read_text().split()) < 3000
    assert len((ROOT / "docs/reference/upgrades.md").read_text().split()) < 1200


def test_only_the_readers_of_stored_data_name_an_old_release_or_level():
    old = re.compile(r"(?<![\d.])0\.[1-6]\.0\b(?!\.\d)|\b[Ll]evels?[ _][1-6]\b")
    readers = ("upgrades/", "features/imports/crontab/", "raft/journal.py")
    paths = [it for it in (ROOT / "croncord").rglob("*") if it.suffix in (".py", ".html", ".md")]
    found = {str(it.relative_to(ROOT / "croncord")) for it in paths if old.search(it.read_text())}
    assert [it for it in found if not it.startswith(readers)] == []
