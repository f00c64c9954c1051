"""A build is reused only if it is complete and has the current inputs."""

from unittest.mock import Mock

import pytest

from tests.testbed import builds


@pytest.fixture(autouse=True)
def _private_builds(tmp_path, monkeypatch):
    monkeypatch.setattr(builds, "WORK", tmp_path)


def files_after(inputs, name):
    directory = builds.cached("sample", lambda: inputs, lambda it: (it / name).touch())
    return [it.name for it in directory.iterdir()]


def test_build_is_reused_until_its_inputs_change():
    assert files_after("a", "first") == ["first"]
    assert files_after("a", "second") == ["first"]
    assert files_after("b", "third") == ["third"]


@pytest.mark.parametrize("inputs", ["a", "b"])
def test_interrupted_build_is_not_reused(inputs):
    files_after("a", "first")
    with pytest.raises(KeyboardInterrupt):
        builds.cached("sample", lambda: "b", Mock(side_effect=KeyboardInterrupt))
    assert files_after(inputs, "second") == ["second"]


def test_build_fails_if_its_inputs_change_meanwhile():
    with pytest.raises(SystemExit, match="source changed"):
        builds.cached("sample", Mock(side_effect=["a", "b"]), Mock())
    assert files_after("a", "second") == ["second"]
