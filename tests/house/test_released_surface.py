"""What the manual of 0.7.0 shows as current keeps working."""

from tests import ROOT
from tests.support.released_surface import SURFACE, is_offered
from tests.support.releases import releases


def test_everything_that_the_manual_of_0_7_0_shows_is_still_offered():
    lost = [line for line in SURFACE.read_text().splitlines() if not is_offered(line)]
    assert not lost, "Users of 0.7.0 would lose this:\n  " + "\n  ".join(lost)


def test_the_package_s_configuration_file_is_that_of_the_last_release():
    path = "deploy/packages/croncord.toml"
    assert (ROOT / path).read_bytes() == (releases()[-1].source / path).read_bytes(), (
        "After any change, even to a comment, dpkg stops the upgrade to ask which version to keep."
    )
