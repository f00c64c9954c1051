"""A job's history strip: one entry per scheduled time, with the worst result of its nodes."""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from markupsafe import Markup

from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.domain.runs.record import newest_in_slots
from croncord.domain.runs.status import status_of
from croncord.domain.runs.summary import RunSummary, summary_of
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.jobs.views import run_stamp
from croncord.service.services import Services
from croncord.text.timestamps import iso_utc
from croncord.web.charts import state_of, strip
from croncord.web.pages.jobs.durations import TypicalDuration, usual

STRIP_RUNS = 30
_RUNS_MAX = 600
"""Limit for the runs read for one strip. A job on many nodes gets a shorter strip."""


class Strip(NamedTuple):
    """What a list shows of a job's last runs."""

    svg: Markup
    takes: TypicalDuration | None


async def strip_of(services: Services, caller: Caller, job_id: str) -> Strip:
    if not sees_job_id(services.replica.state, caller, job_id):
        return Strip(strip(()), None)
    key = ("strip", job_id)
    stamp = history_stamp(services, job_id)
    found: Strip | None = services.cache.find(key, stamp)
    if found is None:
        recent = (await services.runs.recent(caller, [job_id], STRIP_RUNS)).get(job_id, ())
        rows = await history(services, caller, job_id, recent, STRIP_RUNS)
        found = Strip(strip(rows), usual(recent))
        if sees_job_id(services.replica.state, caller, job_id):  # or the runs were left out
            services.cache.put(key, stamp, found, len(found.svg))
    return found


def history_stamp(services: Services, job_id: str) -> object:
    """Return a cache stamp for all runs of a job."""
    return services.run_history.revision(job_id), run_stamp(services.replica.state, job_id)


async def history(
    services: Services, caller: Caller, job_id: str, recent: Sequence[RunSummary], length: int
) -> Sequence[RunSummary]:
    """Return at most `length` rows, newest first. `recent` are the job's last `length` runs."""
    if len({row["nominal_time"] for row in recent}) == len(recent):
        return recent
    limit = min(length * max(row["shard_count"] for row in recent), _RUNS_MAX)
    if len(recent) == length < limit:
        recent = (await services.runs.recent(caller, [job_id], limit)).get(job_id, ())
    groups = [list(runs) for _, runs in groupby(recent, key=lambda row: row["nominal_time"])]
    if len(recent) >= limit and len(groups) > 1 and len(groups[-1]) < groups[-1][0]["shard_count"]:
        groups.pop()  # the nodes that were cut off may be those that failed
    rows = [_deciding_run(runs) for runs in groups[:length]]
    if len(groups) == 1 and len(recent) >= limit and rows[0]["state"] not in OPEN_STATES:
        # There may be more nodes than were read.
        worst = services.replica.state.result_of(job_id).worst
        if worst is not None and rows[0]["nominal_time"] == iso_utc(worst.nominal_time):
            rows[0] = {**rows[0], "id": worst.id, "state": str(worst.state), "reason": worst.reason}
        for members in services.replica.state.group_index.running.get(job_id, {}).values():
            active = summary_of(next(iter(members.with_turn.values())))
            if active["nominal_time"] == rows[0]["nominal_time"]:
                rows[0] = active
    return rows


def _deciding_run(runs: Sequence[RunSummary]) -> RunSummary:
    """Return the worst of the newest run of each node."""
    ordered = sorted(runs, key=lambda run: run["order"])
    current = newest_in_slots(ordered, lambda run: run["slot"])
    current = [run for run in current if not run["node_left"]] or current
    current = [run for run in current if state_of(run) != "not_needed"] or current
    return min(current, key=lambda run: status_of(run["state"], run["reason"]).rank)
