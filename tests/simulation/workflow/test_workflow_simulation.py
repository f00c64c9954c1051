"""Random workflows under faults: "succeeded" means that the work was done, and nothing is dropped in silence."""

import ast
import sys
from collections import Counter
from collections.abc import Iterator

import pytest

from tests import ROOT
from tests.simulation.workflow import bugs
from tests.simulation.workflow.scenario import describe, run_seed

pytestmark = pytest.mark.simulation

COMMON_SITUATIONS = (
    "accepted manual requests",
    "accepted webhook requests",
    "accepted delayed requests",
    "accepted backfill requests",
    "accepted rerun requests",
    "accepted resume requests",
    "refused manual requests",
    "refused webhook requests",
    "repeated requests",
    "repeated steps with upstream outputs",
    "job pauses",
    "cluster pauses",
    "leader changes",
    "inherited parameters",
    "steps with upstream outputs",
    "required steps that ran",
    "dropped runs that were notified",
    "lock holders",
    "scheduled runs that waited for a lock",
    "succeeded runs",
    "succeeded job statuses",
    "succeeded wait statuses",
    "succeeded webhook statuses",
    "succeeded workflow statuses",
    "failed workflow statuses",
    "incomplete workflow statuses",
    "job statuses with some nodes failed",
    "succeeded workflows with a rerun",
    "succeeded workflows with a resume",
    "succeeded workflows with a step with a lock",
    "succeeded workflows with an all-join",
    "succeeded workflows with an any-join",
    "succeeded workflows with an every-node step",
    "succeeded workflows with backfilled steps",
)
RARE_SITUATIONS = (
    "dropped runs that were canceled",
    "failure handlers that ran",
    "wait statuses with some nodes failed",
    "webhook statuses with some nodes failed",
    "unknown rerun requests",
)


def check_seeds(seeds, situations):
    counts = Counter()
    for seed in seeds:
        report = run_seed(seed)
        assert not report.violations, describe(seed, report)
        counts += report.counts
    assert [name for name in situations if not counts[name]] == []


def test_succeeded_means_done_under_three_seeds():
    check_seeds(range(3), ())


@pytest.mark.full
def test_succeeded_means_done_and_no_request_is_dropped_in_silence():
    check_seeds(range(10), COMMON_SITUATIONS)


@pytest.mark.slow
def test_succeeded_means_done_under_200_seeds():
    check_seeds(range(200), COMMON_SITUATIONS + RARE_SITUATIONS)


@pytest.mark.full
@pytest.mark.parametrize(
    ("plant", "kind", "seed"),
    [
        (bugs.job_state_is_that_of_one_node, "false-job", 4),
        (bugs.wait_result_is_that_of_one_node, "false-wait", 7),
        (bugs.wait_result_is_that_of_one_node, "false-webhook", 1),
        (bugs.workflow_succeeds_with_steps_missing, "false-workflow", 0),
        (bugs.backfill_steps_are_skipped_as_overlap, "dropped-step", 3),
        (bugs.held_lock_skips_scheduled_run, "starved", 0),
        (bugs.rerun_loses_upstream_outputs, "wrong-repeat", 2),
        (bugs.reused_key_returns_other_request, "false-webhook", 2),
        (bugs.locks_are_ignored, "shared-lock", 0),
        (bugs.dropped_request_is_not_notified, "dropped-request", 0),
    ],
)
def test_the_checker_finds_a_planted_bug(plant, kind, seed, monkeypatch):
    """`seed` shows the bug today. Other seeds are tried if a change in the product alters its history."""
    plant(monkeypatch.setattr)
    reports = (run_seed(each) for each in (seed, *range(30)))
    assert any(kind in dict(report.violations) for report in reports), plant.__doc__


@pytest.mark.full
def test_a_seed_always_gives_the_same_report():
    assert run_seed(0) == run_seed(0)


def imports_of(module: str) -> Iterator[str]:
    path = ROOT / module.replace(".", "/")
    path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.ImportFrom):
            yield node.module
        elif isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)


def test_the_checkers_do_not_import_the_product():
    """Not even through another module of the simulation."""
    own = [f"tests.simulation.{it}.checker" for it in ("workflow", "batch", "failures")]
    promises = (ROOT / "tests/simulation/promises/checker").glob("*.py")
    own += [f"tests.simulation.promises.checker.{it.stem}" for it in promises]
    for module in own:  # grows with each module that is found
        for name in imports_of(module):
            if not name.startswith("tests.simulation."):
                assert name.partition(".")[0] in sys.stdlib_module_names, f"{module} imports {name}"
            elif name not in own:
                own.append(name)
