"""Commands, calls, fields, settings and names that a release had are there, and mean the same."""

import importlib
import json
import lzma
import re

import pytest

from tests import ROOT
from tests.recording.surface_of_release import surface
from tests.support.released_surface import losses
from tests.support.releases import releases

SINCE_0_4 = pytest.mark.parametrize(
    "release", [it for it in releases() if it.level >= 4], ids=lambda release: release.name
)


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_what_a_release_offered_is_still_offered(release):
    then = json.loads(lzma.decompress((release.data / "surface.json.xz").read_bytes()))
    found = [*losses(then, surface())]
    assert not found, (
        f"\nWho comes from {release.name} would lose this:\n  "
        + "\n  ".join(found)
        + "\nKeep the old name or value working beside the new one."
    )


@SINCE_0_4
@pytest.mark.parametrize("name", ["calendars", "errors", "messages"])
def test_a_public_module_has_every_name_of_a_release(release, name):
    source = (release.source / "croncord" / f"{name}.py").read_text()
    defined = re.findall(r"^(?:def |class |(?=[A-Z_]+(?::| =)))([a-zA-Z]\w*)", source, re.MULTILINE)
    defined += re.findall(r'"(\w+)"', source.partition("__all__ = [")[2].partition("]")[0])
    assert defined
    assert set(defined) - set(dir(importlib.import_module(f"croncord.{name}"))) == set()


@pytest.mark.parametrize(
    "release", [it for it in releases() if it.level >= 5], ids=lambda release: release.name
)
def test_the_operations_of_a_release_can_be_imported_from_the_same_modules(release):
    patterns = ("croncord/operations/[a-z]*.py", "croncord/features/*/operations.py")
    files = [file for it in patterns for file in release.source.glob(it)]
    assert files
    for file in files:
        module = ".".join(file.relative_to(release.source).with_suffix("").parts)
        defined = re.findall(
            r"^(?:class |(?=\w+ = Operation))([A-Z]\w*)", file.read_text(), re.MULTILINE
        )
        assert set(defined) - set(dir(importlib.import_module(module))) == set(), module


def _without(*path):
    """Return a change that takes away what is at a path."""

    def change(now):
        *places, last = path
        for place in places:
            now = now[place]
        now.remove(last) if isinstance(now, list) else now.pop(last)

    return change


def _with(value, *path):
    def change(now):
        *places, last = path
        for place in places:
            now = now[place]
        now[last] = value

    return change


JOB = ("shapes", "JobSpec", "properties")
NEXT_TIMES = "croncord.schedule.next_times"
SETTINGS = ("settings", "$defs", "Settings", "properties")


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("change", "told"),
    [
        (_without("commands", "croncord audit"), "the command `croncord audit` is gone"),
        (
            _without("commands", "croncord job create", "options", "--nice"),
            "`croncord job create --nice` is gone",
        ),
        (_without("calls", "/api/v1/jobs", "post"), "the call POST /api/v1/jobs is gone"),
        (_without(*JOB, "nice"), "POST /api/v1/jobs, body.nice is gone"),
        (
            _without(*JOB, "overlap", "enum", "skip"),
            "POST /api/v1/jobs, body.overlap cannot be skip any more",
        ),
        (
            _with(5, *JOB, "nice", "maximum"),
            "POST /api/v1/jobs, body.nice: maximum is 5 and was 19",
        ),
        (
            _with(7, *JOB, "nice", "default"),
            "POST /api/v1/jobs, body.nice is 7 if it is not given; it was 0",
        ),
        (_without(*SETTINGS, "http"), "settings.http is gone"),
        (_without("notice", "run", "exit_code"), "a notice.run.exit_code is gone"),
        (_without("functions", NEXT_TIMES), f"the Python function {NEXT_TIMES} is gone"),
        (_with({"type": "string", "default": ""}, *JOB, "new"), ""),
    ],
)
def test_what_is_taken_away_is_named_and_what_is_added_is_fine(change, told):
    was, now = surface(), surface()
    change(now)
    assert [*losses(was, now)][:1] == ([told] if told else [])


def test_a_public_function_keeps_its_parameters_and_may_gain_optional_ones():
    was, now = surface(), surface()
    parameters = now["functions"][NEXT_TIMES]
    parameters.append(["limit", "KEYWORD_ONLY", "None"])
    assert [*losses(was, now)] == []
    parameters[0][0] = "expression"
    (loss,) = losses(was, now)
    assert loss.startswith(f"the Python function {NEXT_TIMES} takes other parameters")


@SINCE_0_4
def test_the_package_s_configuration_file_is_that_of_a_release(release):
    path = "deploy/packages/croncord.toml"
    assert (ROOT / path).read_bytes() == (release.source / path).read_bytes(), (
        "After any change, even to a comment, dpkg stops the upgrade to ask which version to keep."
    )
