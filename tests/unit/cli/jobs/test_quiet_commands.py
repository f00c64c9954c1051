"""`--for`, `--until` and `--note` of pauses and mutes."""

import json

import pytest

FILE = "".join(f'[[jobs]]\nname = "{name}"\nscript = "true"\n' for name in "ab")


@pytest.fixture(autouse=True)
def apply(croncord, tmp_path):
    def run(more=""):
        (tmp_path / "jobs.toml").write_text(FILE + more)
        return croncord("job", "apply", "-f", str(tmp_path / "jobs.toml"))[1]

    run()
    return run


def shown(croncord, name):
    return json.loads(croncord("job", "show", name, "--json")[1])


@pytest.mark.parametrize("verb", ["pause", "mute"])
def test_a_bulk_action_gives_no_end_to_an_earlier_one(croncord, verb):
    croncord("job", verb, "a")
    out = croncord("job", verb, "a", "b", "--for", "2h", "--json")[1]
    assert [it["result"] for it in json.loads(out)] == ["unchanged", f"{verb}d"]


def test_mute_and_unmute(croncord):
    assert croncord("job", "mute", "a", "--for", "2h", "--note", "INC-7")[0] == 0
    assert shown(croncord, "a")["mute"]["note"] == "INC-7"
    assert croncord("job", "unmute", "a")[1] == "Unmuted a.\n"
    assert "mute" not in shown(croncord, "a")


def test_only_a_file_that_pauses_the_job_removes_the_end(croncord, node, apply):
    assert "is paused until" in croncord("job", "pause", "b", "--for", "2h")[1]
    apply('owner = "ada"')
    assert shown(croncord, "b")["paused_until"]
    assert "until" in apply('owner = "ada"\npaused = true')
    assert (node.job("b").paused, shown(croncord, "b").get("paused_until")) == (True, None)


def test_the_cluster_pause_takes_an_end_and_a_note(croncord):
    assert "paused until" in croncord("cluster", "pause", "--for", "2h", "--note", "move")[1]
    assert json.loads(croncord("cluster", "status", "--json")[1])["pause_note"] == "move"
    assert "paused until" in croncord("cluster", "status")[1]
