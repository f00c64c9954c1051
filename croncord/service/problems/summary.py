"""Counts and headings of the open problems, for the cluster's health and the pages."""

from datetime import datetime
from itertools import islice
from operator import attrgetter
from typing import Final

from croncord.domain.health import HealthCheck
from croncord.domain.jobs.failures import describe_failures, worst_failure
from croncord.domain.model import Job
from croncord.metrics import Family, gauges
from croncord.operations.cluster import ProblemCount, TroubledJob
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.problems.index import GROUPS, Problems
from croncord.service.problems.kinds import KINDS, cluster_problem
from croncord.state.failures.reading import jobs_with_failures, still_failing
from croncord.state.state import ClusterState
from croncord.text.format import plural
from croncord.text.timestamps import iso_utc

_SHOWN: Final = 100


def count(found: Problems, kind: str = "", *, acknowledged: bool | None = None) -> int:
    return sum(
        len(problems)
        for group, problems in found.items()
        if kind in ("", group.kind) and acknowledged in (None, group.is_acknowledged)
    )


def title(found: Problems) -> str:
    """Return a heading such as "2 jobs need attention"; empty without problems."""
    new = {group.kind: it for group, it in found.items() if not group.is_acknowledged}
    if not new:
        total = count(found)
        if total and total == count(found, "failure"):
            return f"{plural(total, 'job')} {'is' if total == 1 else 'are'} still failing"
        return plural(total, "acknowledged problem") if total else ""
    nouns = {KINDS[it].noun for it in new}
    total = count(found, acknowledged=False)
    noun = nouns.pop() if len(nouns) == 1 else "problem"
    if noun == "job" and len(new) > 1:
        total = len({it.job_id for problems in new.values() for it in problems})
    return f"{plural(total, noun)} {'needs' if total == 1 else 'need'} attention"


def counts_by_kind(found: Problems) -> tuple[ProblemCount, ...]:
    counts: dict[str, ProblemCount] = {}
    for (name, _), problems in found.items():
        if name in counts:
            continue
        critical = [it for it in problems if it.is_critical]
        kind = KINDS[name]
        first = min(critical or problems, key=attrgetter("name"))
        total = count(found, name)
        acknowledged = count(found, name, acknowledged=True)
        message = f"{first.name} {first.summary}"
        message += f" (and {total - 1} more like it)" if total > 1 else ""
        message += " (acknowledged)" if acknowledged == total else ""
        advice = first.advice
        if kind.of_alert is cluster_problem:
            advice = f"{first.detail} Run: {advice}".lstrip() if advice else first.detail
        verdict = "bad" if first.is_critical else kind.verdict
        check = HealthCheck(kind.check, verdict, message, advice or "croncord problem list")
        counts[name] = ProblemCount(kind=name, total=total, acknowledged=acknowledged, check=check)
    return tuple(counts.values())


def problem_metrics(found: Problems) -> Family:
    return gauges(
        "croncord_problems",
        "Number of open problems, by kind and by whether they are acknowledged",
        [
            (
                {"kind": it.kind, "acknowledged": str(it.is_acknowledged).lower()},
                len(found.get(it, ())),
            )
            for it in GROUPS
        ],
    )


def failing_jobs(state: ClusterState, caller: Caller | None, now: datetime) -> list[TroubledJob]:
    """Return the newest 100 that the caller may see. None stands for the node, which sees all."""
    jobs = (state.jobs[job_id] for job_id in jobs_with_failures(state))
    views = (_view(state, job, now) for job in jobs if caller is None or sees(caller, job))
    return list(islice(filter(None, views), _SHOWN))


def _view(state: ClusterState, job: Job, now: datetime) -> TroubledJob | None:
    failures = still_failing(state, job, now)
    if not failures:
        return None
    run = worst_failure(failures).run
    return TroubledJob(
        job=job.name,
        job_id=job.id,
        run=run.id,
        state=run.state,
        summary=describe_failures(failures),
        nominal_time=iso_utc(run.nominal_time),
    )
