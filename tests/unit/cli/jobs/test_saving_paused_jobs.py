"""`job apply`, `job edit` and `job restore` with paused and unchanged jobs."""

import pytest

from croncord.cli.jobs import edit, saving
from tests.support.backend.services import OPERATOR

FILE = '[[jobs]]\nname = "a"\nscript = "true\\n"\n'


@pytest.fixture(params=["atomic", "one at a time", "planned by the CLI"])
def apply(croncord, tmp_path, monkeypatch, request):
    if request.param != "atomic":
        monkeypatch.setattr(saving.plans, "CHANGES_MAX", 0)
    if request.param == "planned by the CLI":

        async def plan_locally(*arguments):
            return await saving.local_plan(*arguments), False

        monkeypatch.setattr("croncord.cli.jobs.apply.plan_to_apply", plan_locally)

    def run(more=""):
        (tmp_path / "jobs.toml").write_text(FILE + more)
        status, out, err = croncord("job", "apply", "-f", str(tmp_path / "jobs.toml"))
        assert status == 0, err
        return out, err

    return run


def test_apply_keeps_a_pause_and_says_how_to_end_it(apply, croncord, node):
    apply()
    croncord("job", "pause", "a")
    out, err = apply()
    assert out == "1 unchanged.\n"
    assert "stays paused" in err
    assert "`croncord job resume a`" in err
    assert "paused" not in apply('owner = "x"')[0]
    assert (node.job("a").owner, node.job("a").paused) == ("x", True)


def test_apply_ends_the_pause_that_the_file_began(apply, node):
    apply("paused = true")
    assert "paused: true → false" in apply()[0]
    assert not node.job("a").paused


@pytest.mark.parametrize("apply", ["atomic", "one at a time"], indirect=True)
def test_paused_false_in_a_file_ends_only_the_callers_own_pause(apply, croncord, node):
    apply()
    croncord("job", "pause", "a")
    assert "paused: true → false" in apply("paused = false")[0]
    node.do(node.backend.services.jobs.pause(OPERATOR, "a"))
    assert "paused by user:bob" in apply("paused = false")[1]
    assert node.job("a").paused


def test_the_editor_changes_the_pause_only_if_the_user_edits_it(croncord, node, monkeypatch):
    jobs = node.backend.services.jobs

    def paused_after(old, new, meanwhile):
        def change(draft):
            node.do(meanwhile(OPERATOR, "a"))
            return draft.path.read_text().replace(old, new)

        monkeypatch.setattr(edit.Draft, "edit", change)
        assert croncord("job", "edit", "a")[0] == 0
        return node.job("a").paused

    node.do(node.backend.job("a", owner="ada"))
    assert paused_after("ada", "zoe", jobs.pause)
    assert not paused_after("zoe", "ada", jobs.resume)
    node.do(jobs.pause(OPERATOR, "a"))
    assert not paused_after("paused = true", "paused = false", jobs.get)


def test_an_unchanged_save_is_not_reported_as_a_change(croncord, node):
    node.do(node.backend.job("a", owner="ada"))
    for command in (("edit", "a", "--owner", "ada"), ("restore", "a", "1")):
        status, out, _ = croncord("job", *command)
        assert (status, out) == (0, "No changes to a. It has no upcoming scheduled run.\n")
