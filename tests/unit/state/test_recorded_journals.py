"""What each release had agreed is what this one makes of its journals: command by command."""

import json
from functools import cache

import pytest

from tests.plugins.selection import sweep
from tests.recording.journals_of_release import scenes
from tests.recording.replay import first_difference, read_journals, write_journals
from tests.recording.state_digests import state_digests
from tests.recording.stored_text import stored_text
from tests.support.releases import ROOT, releases

pytestmark = pytest.mark.heavy

RELEASES = {release.name: release for release in releases()}
SCRIPTS = ROOT / "tests" / "recording"
ADVICE = """
{name} computes this in running clusters, and nodes whose states differ stop. If the change is meant,
keep the old way for the level of that release: `if state.has(Rule.X): new way, else: old way`. How, with
an example, is in docs/internals/recipes.md, "Changing the replicated state".
"""


@cache
def journals(release, kind):
    return read_journals(RELEASES[release].data / f"{kind}.xz")


RECORDED = [
    pytest.param(release, kind, name, id=f"{release}-{name}")
    for release in RELEASES
    for kind in ("scenes", "stories")
    for name in journals(release, kind)
]


@pytest.mark.parametrize(("release", "kind", "name"), RECORDED)
def test_an_old_journal_gives_the_state_that_its_release_had(release, kind, name):
    found = first_difference(journals(release, kind)[name])
    assert not found, f"\nIn {name!r}, {found}\n{ADVICE.format(name=release)}"


@pytest.mark.full
@pytest.mark.parametrize("name", RELEASES)
def test_what_is_recorded_is_what_the_release_does(name, tmp_path):
    release = RELEASES[name]
    release.python(SCRIPTS / "journals_of_release.py", tmp_path, release.level, "scenes")
    assert read_journals(tmp_path / "scenes.xz") == journals(name, "scenes")


@pytest.mark.parametrize("name", sweep(reversed(RELEASES), 1))
def test_a_release_reads_and_computes_what_this_one_writes_at_its_level(name, tmp_path):
    write_journals(tmp_path / "scenes.xz", scenes(RELEASES[name].level))
    told = RELEASES[name].run_python(SCRIPTS / "replay.py", tmp_path / "scenes.xz")
    assert told.returncode == 0, f"\n{told.stderr.decode()[-2000:]}\n{ADVICE.format(name=name)}"


@pytest.mark.full
@pytest.mark.parametrize("name", RELEASES)
def test_refusals_and_audit_entries_keep_the_wording_of_a_release_at_its_level(name):
    release = RELEASES[name]
    then = json.loads(release.python(SCRIPTS / "stored_text.py", release.data / "scenes.xz"))
    assert [*stored_text(journals(name, "scenes").items())] == then, ADVICE.format(name=name)


@pytest.mark.parametrize("name", [*RELEASES][1:])
def test_digests_equal_those_of_a_release_at_its_level(name):
    """The digests of the first release are never compared."""
    release = RELEASES[name]
    script, recorded = SCRIPTS / "state_digests.py", release.data / "scenes.xz"
    then = json.loads(release.python(script, recorded, release.level))
    assert then
    assert state_digests(journals(name, "scenes").items(), release.level) == then


@pytest.mark.full
def test_stored_text_has_the_new_wording_from_level_4():
    old, new = ("\n".join(stored_text(scenes(level))) for level in (3, 4))
    for before, after in (("in hand", "active runs"), ("was withdrawn", "was revoked")):
        assert (before in old, after in old) == (True, False)
        assert (before in new, after in new) == (False, True)
