"""A retry archives and resets the fields of an attempt, and keeps those of the run."""

import msgspec
from msgspec.structs import replace

from croncord.domain.model import ExitCodes, Retries
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import NO_DETAILS, Execution, Run
from croncord.state.runs.retries import ATTEMPT_FIELDS, as_last_attempt
from tests.support.builders import Cluster

RUN_FIELDS = """
    id job_id job job_version script_sha256 image nominal_time business_date trigger by is_later
    is_date_given variant was_held delegated_to report_by late_report
    is_deferred environment secrets given approval wait target item upstream joined upstream_members
    flow inherited rerun_of respects_pauses fire_dependents backfill max_parallel locks group
    repeats_failure turn shard_index shard_count attempt attempts fence decided_at decided_by
    decided_term kill reconnected unusual
"""
DIAGNOSIS = {"error": "no route", "execution": Execution(user="pg")}
USAGE = {"cpu_seconds": 0.5, "max_rss_bytes": 4096}


def retried(cluster, **result):
    """Return a run during its first attempt, and after that attempt has failed."""
    cluster.trigger(cluster.add_job(schedule="@manual", retries=Retries(count=1)))
    cluster.decide()
    (first,) = cluster.claim_all()
    cluster.finish(first, RunState.FAILED, **result)
    return first, cluster.state.run(first.id)


def test_each_field_belongs_to_either_the_run_or_the_attempt():
    assert sorted(Run.__struct_fields__) == sorted([*RUN_FIELDS.split(), *ATTEMPT_FIELDS])


def test_retry_starts_without_the_result_of_the_previous_attempt():
    first, retry = retried(Cluster(), excerpt="no route", detail="a note", **DIAGNOSIS, **USAGE)
    required = "id job_id job job_version script_sha256 nominal_time trigger decided_at"
    fields = {name: getattr(first, name) for name in required.split()}
    new = Run(state=RunState.PENDING, due_at=retry.due_at, **fields)
    assert {it for it in ATTEMPT_FIELDS if getattr(retry, it) != getattr(new, it)} == set()


def test_run_whose_retry_never_starts_has_the_usage_of_its_last_attempt():
    _, retry = retried(Cluster(), **USAGE)
    last = as_last_attempt(retry)
    assert (last.attempt, last.exit_code, last.cpu_seconds, last.max_rss_bytes) == (1, 1, 0.5, 4096)


def test_a_stored_retry_can_have_the_usage_in_the_run():
    cluster = Cluster()
    _, retry = retried(cluster, **USAGE)
    first = replace(retry.attempts[0], details=NO_DETAILS)
    stored = replace(retry, attempts=(first,), cpu_seconds=0.5)
    assert as_last_attempt(stored).cpu_seconds == 0.5


def test_earlier_attempt_keeps_its_error_and_stores_no_default_execution_context():
    _, retry = retried(Cluster(), **DIAGNOSIS)
    details = msgspec.to_builtins(retry.attempts[0].details)
    assert details == {"error": "no route", "execution": {"user": "pg"}}


def test_accepted_exit_code_stores_no_error():
    cluster = Cluster()
    cluster.trigger(cluster.add_job(schedule="@manual", exit_codes=ExitCodes(warning=(24,))))
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.FAILED, exit_code=24, **DIAGNOSIS)
    assert (cluster.rows[-1].error, cluster.rows[-1].execution) == ("", Execution(user="pg"))
