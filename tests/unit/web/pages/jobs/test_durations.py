from croncord.web.pages.jobs.durations import usual


def rows(*runs):
    """Newest first, as the service gives them: (state, seconds)."""
    return [
        {"id": f"r{index}", "state": state, "duration_ms": seconds and seconds * 1000}
        for index, (state, seconds) in enumerate(runs)
    ]


def test_what_is_usual_comes_from_runs_that_succeeded():
    found = rows(("failed", 0.1), *[("succeeded", 60)] * 20, ("running", None))
    takes = usual(found)
    assert (takes.words, takes.p95) == ("1 min", 60)
    assert usual(found[:3]) is None


def test_a_run_of_unknown_length_counts_for_nothing():
    resolved = ("succeeded", None)
    assert usual(rows(resolved, *[("succeeded", 60)] * 3)).words == "1 min"
    assert usual(rows(resolved, *[("succeeded", 60)] * 2)) is None
