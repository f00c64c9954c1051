"""Random workflows with empty lists, `nothing` exit codes and failures, against the manual's rules."""

import random
from datetime import timedelta
from typing import NamedTuple

import pytest

from croncord.domain.model import Dependency, ExitCodes, ForEach
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import workflow_outcome
from tests.support.builders import Cluster

EXIT_CODES = {"work": 0, "nothing": 99, "failure": 1}


class Step(NamedTuple):
    after: dict[str, str]
    is_join: bool
    does: str
    """A key of `EXIT_CODES`, or `empty` for a fan-out over its first upstream job's empty list."""


def random_steps(rng):
    steps = {"s0": Step({}, False, rng.choice(["work"] * 5 + ["nothing"]))}
    for number in range(1, rng.randint(3, 8)):
        names = rng.sample(sorted(steps), min(number, rng.choice([1, 1, 2, 3])))
        after = {name: rng.choice(["success"] * 3 + ["always"]) for name in names}
        does = rng.choice(["work"] * 5 + ["empty"] * 3 + ["nothing", "failure"])
        after |= {names[0]: "success"} if does == "empty" else {}
        steps[f"s{number}"] = Step(after, len(names) > 1 or rng.random() < 0.2, does)
    return steps


def expected_scripts(steps):
    """Return the jobs whose script has to run."""
    ran, results, follows_work = set(), {}, {}
    for name, step in steps.items():
        found = {results[it] for it in step.after}
        needed = {results[it] for it, on in step.after.items() if on == "success"}
        has_work = bool(found & {"work", "failure"})
        follows_work[name] = has_work or any(follows_work[it] for it in step.after)
        if "failure" in needed:
            results[name] = "failure"
        elif needed & {"nothing", "gated"} or (found == {"gated"} and not follows_work[name]):
            results[name] = "gated"
        elif "empty" in needed and not has_work:
            results[name] = "empty"
        else:
            results[name] = step.does
            ran |= {name} if step.does != "empty" else set()
    return ran


def started_scripts(steps, rng):
    cluster, ran = Cluster(), []
    for name, step in steps.items():
        cluster.add_job(
            name,
            "@manual",
            after=tuple(Dependency(job=job, on=on) for job, on in step.after.items()),
            after_mode="all" if step.is_join else "any",
            for_each=ForEach(from_job=next(iter(step.after)) if step.does == "empty" else ""),
            exit_codes=ExitCodes(nothing=(99,)),
        )
    cluster.trigger(cluster.state.job_named("s0"))
    while cluster.open_runs():
        cluster.now += timedelta(seconds=1)
        cluster.decide()
        cluster.claim_all()
        run = rng.choice(cluster.open_runs())
        code = EXIT_CODES[steps[run.job].does]
        cluster.finish(run, RunState.FAILED if code else RunState.SUCCEEDED, exit_code=code)
        ran.append(run.job)
    return ran, workflow_outcome(cluster.rows, cluster.state.jobs)


@pytest.mark.full
@pytest.mark.heavy
def test_the_right_scripts_run_once_and_the_result_counts_every_step():
    for seed in range(100):
        rng = random.Random(seed)
        steps = random_steps(rng)
        ran, outcome = started_scripts(steps, rng)
        assert sorted(ran) == sorted(expected_scripts(steps)), (seed, steps)
        has_failed = any(steps[name].does == "failure" for name in ran)
        assert outcome.state == ("failed" if has_failed else "succeeded"), (seed, steps)
        assert f" of {len(steps)} steps succeeded" in outcome.text, (seed, steps)
