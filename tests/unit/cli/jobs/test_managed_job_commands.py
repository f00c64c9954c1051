"""`croncord job` commands on a job that a source manages."""

import json

import pytest

from tests.support.backend.managed_source import SampleSource, job


@pytest.fixture(autouse=True)
def shop(node):
    shop = node.do(SampleSource.add(node.backend))
    node.do(shop.sync(job("a", tags=["old"], nice=1)))
    node.do(shop.sync(job("a", tags=["old"])))
    return shop


@pytest.mark.parametrize(
    "command",
    [
        "edit a --owner x",
        "edit a",
        "edit --with-tag old --remove-tag old --add-tag new",
        "restore a 1",
        "apply -f a.json",
        "delete a",
        "delete --with-tag old --yes",
    ],
)
def test_change_needs_an_override(croncord, node, shop, command, monkeypatch, tmp_path):
    monkeypatch.setenv("VISUAL", "sed -i s/echo/printf/")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.json").write_text(json.dumps({"jobs": [job("a")]}))
    status, out, err = croncord("job", *command.split())
    assert status != 0
    assert "managed by source shop, in file jobs/shop.toml" in " ".join((out + err).split())
    assert croncord("job", *command.split(), "--override", "fix")[0] == 0
    assert node.do(shop.states()) == ({} if "delete" in command else {"a": "drifted"})


def test_source_and_drift_are_shown_but_not_exported(croncord):
    croncord("job", "edit", "a", "--add-tag", "new", "--override", "incident 7")
    shown = croncord("job", "show", "a")[1]
    for text in ("shop (drifted)", "jobs/shop.toml", "incident 7", "  - old\n  + old, new\n"):
        assert text in shown
    assert "shop (drifted)" in croncord("job", "list", "--source", "shop")[1]
    assert croncord("job", "list", "--source", "other", "--json")[1].strip() == "[]"
    assert "source:shop, commit c2" in croncord("job", "versions", "a")[1]
    status, exported, _ = croncord("job", "export")
    assert (status, "shop" in exported) == (0, False)


def test_bulk_pause_outlasts_the_pause_in_a_file(croncord, node):
    source = node.do(SampleSource.add(node.backend, "held"))
    node.do(source.sync(job("frozen", paused=True, tags=["x"])))
    croncord("job", "pause", "--with-tag", "x")
    node.do(source.sync(job("frozen", tags=["x"])))
    assert node.backend.replica.state.job_named("frozen").spec.paused
