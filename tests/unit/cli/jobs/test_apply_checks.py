"""`job apply` checks the whole file first, and the job commands print warnings."""

import json

import pytest

from croncord.errors import Forbidden
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

TYPO = "Upstream job 'etl-strat' does not exist yet."


def job(name, *after, **fields):
    return {"name": name, "script": f"echo {name}", "after": [{"job": it} for it in after]} | fields


@pytest.fixture
def apply(croncord, tmp_path):
    def run(jobs, *options):
        file = tmp_path / "jobs.json"
        file.write_text(json.dumps({"jobs": jobs}))
        return croncord("job", "apply", "-f", str(file), *options)

    return run


def names(node):
    return sorted(it.name for it in node.state.jobs.values())


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_nothing_is_saved_if_any_job_is_refused(apply, node, options):
    jobs = [job("good"), job("bad", secrets=["TOKEN"]), job("a", "b"), job("b", "a")]
    status, _, err = apply(jobs, *options)
    assert (status, names(node)) == (1, [])
    assert "jobs.json:1: bad: secrets: no secret is named 'TOKEN'" in err
    assert "would create a dependency cycle" in err
    assert "changed, because of 2 rejected changes." in err
    good, bad, *_ = json.loads(apply(jobs, "--json", *options)[1])
    assert (good["done"], good["error"], bad["done"]) == (False, None, False)
    assert "TOKEN" in bad["error"]


def test_the_order_of_jobs_in_the_file_does_not_matter(apply, node):
    assert apply([job("c", "b"), job("b", "a"), job("a")])[::2] == (0, "")
    assert apply([job("a", "b"), job("b", "c"), job("c")])[::2] == (0, "")
    assert apply([job("z")], "--prune", "--yes")[0] == 0
    assert names(node) == ["z"]


def test_pruning_all_jobs_needs_its_own_option(apply, node):
    apply([job("a"), job("b", "a")])
    status, _, err = apply([], "--prune", "--yes")
    assert (status, names(node)) == (1, ["a", "b"])
    assert "add --allow-deletes" in err
    assert apply([], "--prune", "--allow-deletes")[0] == 0
    assert names(node) == []


def test_a_change_that_is_not_atomic_spares_a_job_that_was_created_after_the_plan(
    apply, node, monkeypatch
):
    monkeypatch.setattr("croncord.cli.jobs.saving._why_not_atomic", lambda _plan: "it is large")
    apply([job("old")])
    monkeypatch.setattr("croncord.cli.jobs.apply.can_ask", lambda: True)
    monkeypatch.setattr("croncord.cli.jobs.apply.ask", lambda _: node.do(node.backend.job("new")))
    assert apply([job("new")], "--prune")[0] == 1
    assert node.job("new").script == "true\n"


def test_a_limited_token_is_checked_against_its_grants(apply, node):
    grants = [{"role": "operator", "tags": ["a"], "run_as": ["*"]}]
    made = node.do(node.backend.services.users.create_token(ADMIN, {"name": "t", "grants": grants}))
    ours = [job("second", "first", tags=["a"]), job("first", tags=["a"])]
    assert apply([*ours, job("other", tags=["b"])], "--token", made.token)[0] == 4
    assert names(node) == []
    assert apply(ours, "--token", made.token)[0] == 0


def test_an_operator_can_describe_a_job_that_admins_approve(apply, node):
    deploy, token = job("deploy", approver="admin"), node.do(node.backend.add_token("operator"))
    assert apply([deploy])[0] == 0
    assert apply([deploy | {"description": "Ships"}], "--token", token)[::2] == (0, "")
    status, _, err = apply([deploy | {"script": ":"}], "--dry-run", "--token", token)
    assert status == 4
    assert "only an admin can change its script" in err


def test_a_read_only_token_can_still_do_a_dry_run(apply, node):
    token = node.do(node.backend.add_token("viewer"))
    status, _, err = apply([job("a")], "--dry-run", "--token", token)
    assert status == 0
    assert "permissions, secrets and channels were not checked" in err


@pytest.mark.parametrize(
    ("error", "report"),
    [
        (Forbidden("the token was revoked"), "Applied: a\nNot applied: b, c\n"),
        (KeyError("a bug"), "Applied: a\nMay or may not have been applied: b\nNot applied: c\n"),
    ],
)
def test_a_failure_midway_reports_what_was_saved(apply, node, monkeypatch, error, report):
    monkeypatch.setattr("croncord.cli.jobs.saving._why_not_atomic", lambda _plan: "it is large")
    real = node.backend.services.jobs.put

    async def failing(caller, ref, fields, *, if_match=None):
        if ref == "b":
            raise error
        return await real(caller, ref, fields, if_match=if_match)

    monkeypatch.setattr(node.backend.services.jobs, "put", failing)
    status, out, err = apply([job("a"), job("b"), job("c")], "--json")
    assert status != 0
    assert report in err
    assert [it["done"] for it in json.loads(out)] == [True, False, False]


def test_a_second_file_is_refused_so_that_prune_cannot_delete_the_first_ones_jobs(apply, tmp_path):
    other = tmp_path / "other.json"
    other.write_text(json.dumps({"jobs": [job("b")]}))
    status, _, err = apply([job("a")], "-f", str(other), "--prune", "--yes")
    assert status == 2
    assert "accepts only one value" in err


def test_apply_prints_warnings_also_for_unchanged_jobs(apply):
    jobs = [job("load", "etl-strat")]
    for options in (["--dry-run"], [], []):
        assert apply(jobs, *options)[::2] == (0, f"warning: load: {TYPO}\n")
    assert json.loads(apply(jobs, "--json")[1])[0]["warnings"] == [TYPO]


def test_a_likely_rename_gets_a_warning(apply):
    apply([job("old name"), job("other")])
    renamed = [job("new", script="echo old name"), job("unrelated")]
    (warning,) = apply(renamed, "--dry-run")[2].splitlines()
    assert "set renamed_from to 'old name'" in warning


def test_a_rename_keeps_the_id_and_can_be_repeated(apply, node):
    apply([job("old"), job("next", "old")])
    before = node.state.job_named("old").id
    renamed = [job("next", "new"), job("new", renamed_from="old")]
    viewer = node.do(node.backend.add_token("viewer"))
    preview = apply(renamed, "--prune", "--dry-run", "--token", viewer)
    status, out, _ = apply(renamed, "--prune")
    assert (status, out) == (0, preview[1] + "Applied 2 of 2 changes.\n")
    assert "~ update new (renamed from old)" in out
    assert (names(node), node.state.job_named("new").id) == (["new", "next"], before)
    assert apply(renamed, "--prune") == (0, "2 unchanged.\n", "")


def test_a_rename_is_refused_if_the_change_is_not_atomic(apply, node, monkeypatch):
    monkeypatch.setattr("croncord.cli.jobs.saving._why_not_atomic", lambda _plan: "it is large")
    apply([job("old")])
    status, _, err = apply([job("new", renamed_from="old")], "--prune")
    assert (status, names(node)) == (1, ["old"])
    assert "croncord job edit OLD --name NEW" in err


@pytest.mark.parametrize(
    "limit",
    [
        "service.plans.commit.CHANGES_MAX",
        "service.plans.commit.CHANGE_BYTES_MAX",
        "operations.job_plans.JOBS_MAX",
    ],
)
def test_a_change_over_a_limit_is_applied_job_by_job(apply, node, monkeypatch, limit):
    monkeypatch.setattr(f"croncord.{limit}", 1)
    status, _, err = apply([job("b", "a"), job("a")])
    assert (status, names(node)) == (0, ["a", "b"])
    assert "This change is not atomic" in err


def test_job_commands_print_warnings(croncord, tmp_path):
    script = tmp_path / "load.sh"
    script.write_text("true\n")
    created = croncord("job", "create", "load", "--after", "etl-strat", "--script", str(script))
    assert created == (0, "Created load. It runs after etl-strat succeeds.\n", f"warning: {TYPO}\n")
    for command in (("edit", "load", "--owner", "ops"), ("why", "load"), ("show", "load")):
        assert TYPO in croncord("job", *command)[2]
        shown = croncord("job", *command, "--json")[1]
        assert json.loads(shown)["warnings"] == [TYPO]
    (tmp_path / "load.json").write_text(shown)
    assert croncord("job", "apply", "-f", str(tmp_path / "load.json"))[1] == "1 unchanged.\n"


def test_show_names_the_upstream_jobs_also_after_a_rename(croncord, apply):
    after = [{"job": "a"}, {"job": "b", "on": "failure"}]
    apply([job("a"), job("b", "a"), job("join", after_mode="all") | {"after": after}])
    assert croncord("job", "edit", "a", "--name", "start")[0] == 0
    out = croncord("job", "show", "join")[1]
    assert out.startswith("join runs after start succeeds and b fails.\n")
    assert "{" not in out


def test_run_rejects_a_key_that_was_used_with_other_parameters(croncord, node):
    node.do(node.backend.job("deploy", parameters=[{"name": "STAGE"}]))
    run = ("job", "run", "deploy", "--idempotency-key", "77-1", "--param")
    assert croncord(*run, "STAGE=test") == croncord(*run, "STAGE=test")
    status, _, err = croncord(*run, "STAGE=prod")
    assert (status, len(node.state.open_runs)) == (2, 1)
    assert "was already used for a different request" in err


def test_dry_runs_of_importers_report_what_the_cluster_would_refuse(croncord, node, tmp_path):
    grants = [{"role": "operator", "tags": ["a"], "run_as": ["*"]}]
    made = node.do(node.backend.services.users.create_token(ADMIN, {"name": "t", "grants": grants}))
    dkron = {"name": "a", "schedule": "@daily", "executor": "shell"}
    (tmp_path / "dkron").write_text(json.dumps([dkron | {"executor_config": {"command": "true"}}]))
    (tmp_path / "crontab").write_text("5 4 * * * true\n")
    for *command, file in (("import", "dkron", "dkron"), ("import", "cron", "crontab")):
        arguments = (*command, str(tmp_path / file), "--dry-run")
        assert croncord(*arguments)[0] == 0
        status, out, _ = croncord(*arguments, "--token", made.token)
        assert status == 1
        assert "requires the operator role" in out
