"""Layout of the workflow graph."""

import random
from itertools import pairwise

import pytest

from croncord.features.workflows.graph import STEPS_MAX, draw, nearest_steps
from croncord.features.workflows.layout import crossings, height_of, lay_out
from croncord.features.workflows.operations import WorkflowEdge, WorkflowStep


def step(name, *after, mode="any"):
    pairs = (it.partition(":") for it in after)
    edges = [WorkflowEdge(job=job, on=on or "success") for job, _, on in pairs]
    return WorkflowStep(
        job=name,
        job_id=name,
        after=edges,
        after_mode=mode,
        schedule="",
        every_node=False,
        paused=False,
    )


def columns_of(**upstream):
    return lay_out(upstream, dict.fromkeys(upstream, 60))


def test_a_join_is_centered_on_its_branches():
    columns = columns_of(a="", b="a", c="a", d="bc")
    assert [{it.name: it.y for it in column} for column in columns] == [
        {"a": 76},
        {"b": 38, "c": 114},
        {"d": 76},
    ]


def test_only_unavoidable_crossings_remain():
    assert crossings(columns_of(a="", b="", c="", d="ac", e="b", f="e", g="da")) == 0
    assert crossings(columns_of(a="", b="", c="ab", d="ab")) == 1


@pytest.mark.parametrize("seed", range(20))
def test_every_dependency_has_an_edge_that_avoids_all_boxes(seed):
    rng, upstream = random.Random(seed), {}
    for number in range(rng.randint(1, STEPS_MAX)):
        upstream[str(number)] = rng.sample([*upstream], min(number, rng.randint(0, 3)))
    columns = lay_out(upstream, {name: rng.choice([58, 76, 130]) for name in upstream})
    boxes = [it for column in columns for it in column if it.height]
    assert {box.name: [it.name for it in box.left] for box in boxes} == upstream
    for left, column in pairwise([[], *columns]):
        assert all(source in left for it in column for source in it.left)
        borders = [it.y + side * it.height / 2 for it in column for side in (-1, 1)]
        assert [0, *borders, height_of(columns)] == sorted([0, *borders, height_of(columns)])


def test_conditions_and_joins_are_marked():
    steps = [step("a"), step("b", "a:failure"), step("c", "a", "a:failure", "b", mode="all")]
    columns = draw(steps, {}).columns
    assert [it.boxes[0].notes for it in columns] == [[], ["on failure"], ["after all of 2"]]
    assert [set(it.edges) for it in columns[1:]] == [{"failure", "always"}, {"success", "always"}]
    assert set(columns[1].lanes) == {"always"}


def test_a_long_name_wraps_at_hyphens():
    (column,) = draw([step("integration-tests-against-the-staging-database")], {}).columns
    assert column.boxes[0].lines == ["integration-tests-against-the-", "staging-database"]


def test_a_large_workflow_shows_the_steps_around_the_job():
    chain = [step("0"), *(step(str(n), str(n - 1)) for n in range(1, 200))]
    shown = nearest_steps(chain, "100")
    assert shown == chain[50:150]
    assert len(draw(shown, {}).columns) == STEPS_MAX
