"""Repeated filters and the list options of `job edit`."""

import json

import pytest


@pytest.fixture(autouse=True)
def _jobs(node):
    node.do(node.backend.job("both", tags=["billing", "prod"], locks=["db"]))
    node.do(node.backend.job("prod", tags=["prod"], paused=True))


def names(result, field="name"):
    status, out, err = result
    assert status == 0, err
    return {it[field] for it in json.loads(out)}


def test_tags_narrow_and_states_add_up(croncord, node):
    listing = ("job", "list", "--json")
    assert names(croncord(*listing, "--tag", "billing", "--tag", "prod")) == {"both"}
    assert names(croncord(*listing, "--state", "paused", "--state", "waiting")) == {"both", "prod"}
    for state in ("failed", "succeeded"):
        node.do(node.backend.ran("both", state=state))
    runs = croncord("run", "list", "--json", "--state", "failed", "--state", "killed")
    assert names(runs, "state") == {"failed"}


@pytest.mark.parametrize(
    "command",
    [
        "run list --job a --job b",
        "run list --since 2026-01-01 --since 2026-02-01",
        "run search x --node a --node b",
        "audit --by a --by b",
    ],
)
def test_a_single_valued_filter_rejects_a_second_value(croncord, command):
    status, _, err = croncord(*command.split())
    assert status == 2
    assert "accepts only one value" in err


def test_other_options_can_still_be_overridden(croncord):
    assert len(names(croncord("job", "list", "--json", "--limit", "9", "--limit", "1"))) == 1
    assert croncord("run", "list", "--job", "both", "--job", "both")[0] == 0


def test_edit_reports_the_tags_that_it_replaced(croncord, node):
    _, out, _ = croncord("job", "edit", "both", "--tag", "extra", "--timeout", "1m", "--env", "A=1")
    assert out.splitlines()[1:] == [
        "  tags: added extra; removed billing, prod",
        "  timeout_seconds: none -> 60",
        "  environment: added A",
    ]
    assert node.job("both").tags == ("extra",)


def test_edit_adds_and_removes_single_entries(croncord, node):
    options = "--add-tag extra,prod --remove-tag billing --remove-tag typo --add-node n1"
    status, out, err = croncord("job", "edit", "both", *options.split(), "--remove-lock", "db")
    job = node.job("both")
    assert (status, job.tags, job.target.nodes, job.locks) == (0, ("prod", "extra"), ("n1",), ())
    assert "tags: added extra; removed billing" in out
    assert "'typo' is not in `tags`" in err


@pytest.mark.parametrize("options", ["--tag a --add-tag b", "--add-tag a --remove-tag a"])
def test_edit_rejects_contradictory_list_options(croncord, node, options):
    assert croncord("job", "edit", "both", *options.split())[0] != 0
    assert node.job("both").tags == ("billing", "prod")
