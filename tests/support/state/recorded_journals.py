"""The recorded journals of releases, and the part of them that this source can apply."""

from functools import cache

from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.state.image import split_level
from tests.recording.replay import Step, read_journals
from tests.support.releases import releases

RELEASES = {release.name: release for release in releases()}
SUPPORTED = [name for name, it in RELEASES.items() if it.level >= OLDEST_LEVEL]
"""The releases whose nodes can share a cluster with this one."""
CONVERTED = [name for name in RELEASES if name not in SUPPORTED]


@cache
def recorded(release: str) -> dict[str, list[Step]]:
    data = RELEASES[release].data
    return read_journals(data / "scenes.xz") | read_journals(data / "stories.xz")


def first_supported(steps: list[Step]) -> int | None:
    """Return the index of the first recorded state from which the level is never too old."""
    levels = {at: split_level(iter([it.state]))[0] for at, it in enumerate(steps) if it.state}
    last_old = max((at for at, level in levels.items() if level < OLDEST_LEVEL), default=-1)
    return min((at for at in levels if at > last_old), default=None)


@cache
def supported(release: str) -> dict[str, list[Step]]:
    """Return a release's journals from that state on."""
    return {
        name: [Step(b"", "", b"", steps[first].state), *steps[first + 1 :]]
        for name, steps in recorded(release).items()
        if (first := first_supported(steps)) is not None
    }
