import pytest

from croncord.web.charts import cell
from croncord.web.pages.jobs.durations import durations, usual


def rows(*runs):
    """Newest first, as the service gives them: (state, seconds)."""
    return [
        {"id": f"r{index}", "state": state, "duration_ms": seconds and seconds * 1000}
        for index, (state, seconds) in enumerate(runs)
    ]


def chart(found, places=60):
    return durations(found, title=lambda row: row["id"], places=places)


def test_durations_start_at_zero_and_clip_what_would_flatten_the_rest():
    drawn = chart(rows(("succeeded", 1000), *[("succeeded", 10)] * 40))
    assert drawn.bars[-1].clipped
    assert drawn.bars[-1].height == 100
    assert drawn.bars[0].height == pytest.approx(50, abs=1)
    assert drawn.median_words == "10 s"
    assert drawn.bars[0].label == "r40: 10 s, succeeded"


def test_a_bar_is_below_its_run_in_the_strip_also_beside_runs_that_never_started():
    found = rows(("failed", 3), ("skipped", None), ("succeeded", 1), ("succeeded", 2))
    drawn = chart(found, places=10)
    assert [bar.x for bar in drawn.bars] == [
        cell(found[index], "", 9 - index).x for index in (3, 2, 0)
    ]


def test_too_few_runs_make_no_chart():
    assert chart(rows(("failed", 1), ("failed", 2))) is None
    assert chart(rows(("skipped", None), ("missed", None), ("lost", None))) is None


def test_what_is_usual_comes_from_runs_that_succeeded():
    found = rows(("failed", 0.1), *[("succeeded", 60)] * 20, ("running", None))
    takes = usual(found)
    assert (takes.words, takes.p95) == ("1 min", 60)
    assert usual(found[:3]) is None


def test_a_run_of_unknown_length_counts_for_nothing():
    resolved = ("succeeded", None)
    assert usual(rows(resolved, *[("succeeded", 60)] * 3)).words == "1 min"
    assert usual(rows(resolved, *[("succeeded", 60)] * 2)) is None
