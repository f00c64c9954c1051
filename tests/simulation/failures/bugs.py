"""Planted bugs in the failure list and in repairs. A checker must find each."""

from datetime import timedelta

from croncord.domain.jobs import failures
from croncord.domain.runs import outcome, superseding
from croncord.features.backfills.results import BackfillResults
from croncord.state.notifications import alerts
from croncord.state.runs import endings
from croncord.state.tables.run_queues import RunQueues


def failures_expire_after_a_day(patch) -> None:
    record = endings.record_run

    def record_and_expire(state, run, at, **options) -> bool:
        for failure in list(state.failures.values()):
            if at - failure.failed_at > timedelta(hours=24):
                del state.failures[failure.key]
        return record(state, run, at, **options)

    patch(endings, "record_run", record_and_expire)


def an_earlier_date_closes_a_failure(patch) -> None:
    patch(failures, "is_for_earlier_date", lambda *_: False)


def another_file_closes_a_failure(patch) -> None:
    patch(failures, "_files", lambda _run: ())


def a_reconnected_run_stays_on_the_list(patch) -> None:
    patch("croncord.state.runs.reconnecting.withdraw_loss", lambda *_: None)


def any_success_is_a_recovery(patch) -> None:
    patch(alerts, "_owed", lambda *_, **__: alerts.Owed(0, is_reduced=True))


def backfills_count_no_failures(patch) -> None:
    async def succeeded(*_) -> str:
        return "succeeded"

    patch(BackfillResults, "_count", succeeded)


def a_backfill_shows_its_counters(patch) -> None:
    async def counters(_self, _key, stored):
        return stored

    patch(BackfillResults, "of", counters)


def a_rerun_answers_for_its_own_retry(patch) -> None:
    patch("croncord.service.runs.reruns.repetition_key", lambda *_: "")


def any_rerun_supersedes_later_steps(patch) -> None:
    patch(superseding, "_productive", list)
    patch(outcome, "_hidden_failures", lambda *_: {})


def a_run_keeps_its_dead_node(patch) -> None:
    patch(RunQueues, "outdated_versions", lambda *_: [])
