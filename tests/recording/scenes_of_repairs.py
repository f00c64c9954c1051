"""Repairs."""

from msgspec.structs import replace

from croncord.domain.model import Dependency, ExitCodes, ForEach
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Messages, WorkflowState
from croncord.state.failures.backfill_results import BACKFILLS, PutBackfillResult
from croncord.state.groups.repeating import GroupRepetition
from croncord.state.runs.backfills import Backfill
from croncord.state.workflows.joins import with_end
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, at, scene


def repeat(cluster, run, generation, **fields):
    return cluster.do(
        ContinueFlow,
        job_id=run.job_id,
        failed_run=run.id,
        flow=run.flow_id,
        nominal_time=run.nominal_time,
        upstream=run.upstream,
        inherited=replace(run.inherited, generation=generation),
        **fields,
    ).value


@scene
def a_join_ignores_an_idle_rerun() -> Scene:
    """The join starts with the first result of `extract` once `load` is repaired."""
    cluster = Scene()
    after = Dependency(job="extract"), Dependency(job="load")
    extract = cluster.job("extract", exit_codes=ExitCodes(nothing=(99,)))
    load = cluster.job("load", after=after[:1])
    publish = cluster.job("publish", after=after, after_mode="all")

    first = cluster.finish(cluster.start(cluster.run(extract)))
    failed = cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)), RunState.FAILED)
    idle = repeat(cluster, first, 1, rerun_id=first.id[:-4] + "0000")
    cluster.finish(cluster.start(idle), RunState.FAILED, exit_code=99)
    ends = WorkflowState(ends={it.job_id: with_end(None, [it]) for it in (first, failed)})
    cluster.finish(cluster.start(repeat(cluster, failed, 2, ends=ends, fruitless=(idle.id,))))
    cluster.finish(cluster.start(*cluster.state.runs_of_job(publish.id)))
    return cluster


@scene
def a_derived_backfill_result_is_stored() -> Scene:
    """The second command is based on outdated counts, and changes nothing."""
    cluster = Scene()
    job = cluster.job("load")
    cluster.do(Backfill, job_id=job.id, backfill_id="week", ticks=(at(-3600),))
    cluster.finish(cluster.start(*cluster.state.runs_of_job(job.id)), RunState.FAILED)
    [(key, stored)] = BACKFILLS.of(cluster.state).items()
    for records in (2, 3):
        result = replace(
            stored, failed=0, blocked=1, records=records, newest_record=at(0), is_derived=True
        )
        cluster.do(PutBackfillResult, key=key, result=result, replaces=stored)
    return cluster


@scene
def a_continued_group_closes_the_items_of_a_replaced_list() -> Scene:
    """The item `typo` has failed, and is not on the list of the rerun."""
    cluster = Scene()
    run = cluster.run(cluster.job("list"))
    load = cluster.job("load", after=(Dependency(job="list"),), for_each=ForEach(from_job="list"))
    for item in ("typo", "a"):
        if item == "a":
            run = repeat(cluster, run, 1, rerun_id=run.id[:-4] + "0000")
        run = cluster.finish(cluster.start(run), messages=Messages(items=(item,)))
        failed = cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)), RunState.FAILED)
    group = GroupRepetition(id=failed.group, item="a")
    cluster.finish(cluster.start(repeat(cluster, failed, 2, group=group)))
    return cluster


@scene
def a_late_result_starts_a_new_join() -> Scene:
    """The job became a join after it was skipped for the loss."""
    cluster = Scene()
    extract, after = cluster.job("extract"), (Dependency(job="extract"),)
    cluster.job("load", after=after)
    run = cluster.conclude(cluster.start(cluster.run(extract)), RunState.LOST, Reason.NODE_DOWN)
    load = cluster.job("load", after=after, after_mode="all")
    cluster.finish(run)
    cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)))
    return cluster


@scene
def an_idle_backfill_leaves_the_failure_open() -> Scene:
    cluster = Scene()
    job = cluster.job("load", exit_codes=ExitCodes(nothing=(99,)))
    for name, exit_code in ("first", 1), ("second", 99):
        cluster.do(Backfill, job_id=job.id, backfill_id=name, ticks=(at(-3600),))
        run = cluster.start(*cluster.state.runs_of_job(job.id))
        cluster.finish(run, RunState.FAILED, exit_code=exit_code)
    return cluster


@scene
def a_rerun_does_not_replace_a_run_with_its_id() -> Scene:
    cluster = Scene()
    run = cluster.finish(cluster.start(cluster.run(cluster.job("load"))))
    repeat(cluster, run, 1, rerun_id=run.id)
    return cluster


@scene
def a_cleanup_after_nothing_to_do_belongs_to_its_backfill() -> Scene:
    cluster = Scene()
    extract = cluster.job("extract", exit_codes=ExitCodes(nothing=(99,)))
    cluster.job("load", after=(Dependency(job="extract"),))
    after = tuple(Dependency(job=it, on="always") for it in ("extract", "load"))
    cleanup = cluster.job("cleanup", after=after, after_mode="all")
    cluster.do(
        Backfill, job_id=extract.id, backfill_id="day", ticks=(at(-3600),), fire_dependents=True
    )
    for job in extract, cleanup:
        run = cluster.start(*cluster.state.runs_of_job(job.id))
        cluster.finish(run, RunState.FAILED, exit_code=99)
    return cluster
