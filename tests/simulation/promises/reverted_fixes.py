"""Eight fixed faults, each brought back alone. Random seeds must find them."""

from croncord.daemon.data_dir import DataDir
from croncord.domain.notifications import lateness
from croncord.features.notifications.problems import findings, missing_events, timing
from croncord.features.notifications.problems.findings import NODES
from croncord.node.worker.connection import Attachment
from croncord.state import restoring
from croncord.state.cluster.awaited import BY_RESTORE
from croncord.state.delegations import owners, reports
from croncord.state.failures import acknowledgments, giving_up
from croncord.state.notifications import alerts, job_changes


def a_missed_alert_is_never_sent(patch) -> None:
    """A pager or webhook that has missed the start of a problem does not get it later."""

    async def no_alerts(*_) -> list:
        return []

    patch(missing_events, "missing_alerts", no_alerts)


def an_acknowledgment_gives_work_up(patch) -> None:
    """An acknowledged failure leaves the list after a day, or with a success of other work."""
    for module in (acknowledgments, giving_up):
        patch(module, "is_routine", lambda *_: False)


def a_down_node_hides_runs_of_other_nodes(patch) -> None:
    """While a chat knows of any down node, missed and lost runs wait for its next reminder."""
    group, can_wait = findings._group, timing._Group._can_wait

    def one_group(state, problem, problems, _node_alert, now) -> str:
        return NODES if problem.kind == NODES else group(state, problem, problems, None, now)

    def waits_for_any_node(self, row, now) -> bool:
        is_news = row.problem.key.startswith((f"{NODES}/", "deadline/"))
        return (self.has_known_node and not is_news) or can_wait(self, row, now)

    patch(findings, "_group", one_group)
    patch(timing._Group, "_can_wait", waits_for_any_node)


def any_success_resets_after_failures(patch) -> None:
    """Work that always fails sends no alert if other work of its job succeeds in between."""

    def count_of_job(_state, job, _failed) -> int:
        return job.failures

    patch(alerts, "_count_of_work", count_of_job)


def a_pause_or_undo_erases_lateness(patch) -> None:
    """A pause, or a deletion that is undone, ends lateness and restarts its timer."""
    follow = job_changes.timer_after_job_change

    def restart_after_pause(job, old, alert_state, at):
        was_stopped = lateness.timer_of(alert_state).paused_at is not None
        after = follow(job, old, alert_state, at)
        return lateness.with_restart(after, at) if was_stopped and not job.spec.paused else after

    patch(job_changes, "timer_after_job_change", restart_after_pause)


def a_restore_hides_an_autonomous_failure(patch) -> None:
    """A time between backup and restore is lost without a failure, and its result is discarded."""
    record_run, is_node_gone = restoring.record_run, owners._is_node_gone

    def record_unless_in_gap(state, run, at) -> bool:
        return run.decided_by != BY_RESTORE and record_run(state, run, at)

    def is_gone_after_join(state, owner) -> bool:
        node = state.nodes.get(owner.node)
        return bool(owner.outlasts_node and node and not node.joining) or is_node_gone(state, owner)

    patch(restoring, "record_run", record_unless_in_gap)
    patch(owners, "_is_node_gone", is_gone_after_join)


def joining_again_repeats_a_time(patch) -> None:
    """A removed host that joins again forgets what it has started, and starts it again."""
    is_node_gone = owners._is_node_gone

    def is_gone_with_its_disk(state, owner) -> bool:
        node = state.nodes.get(owner.node)
        has_new_disk = bool(node and not node.joining and node.disk != owner.disk)
        return has_new_disk or is_node_gone(state, owner)

    def move_all_runs(self, replaced) -> None:
        self.delete_delegations()
        if (runs := self._data_dir / "runs").exists():
            runs.rename(replaced / "runs")

    patch(owners, "keep_for_return", lambda *_: None)
    patch(owners, "_is_node_gone", is_gone_with_its_disk)
    patch(DataDir, "keep_autonomous_runs", move_all_runs)


def a_restore_stops_surviving_workers(patch) -> None:
    """A worker leaves a restored cluster, and its times until it joins are lost and never run."""
    follow_removal, new_entries = Attachment._follow_removal, reports._new_entries

    def leave(self, url, error) -> str:
        error.is_awaited = False
        return follow_removal(self, url, error)

    def only_starts_after_join(owner, report, *, limit) -> dict:
        entries = new_entries(owner, report, limit=limit)
        return {at: it for at, it in entries.items() if it.has_started or not owner.left_at}

    patch(Attachment, "_follow_removal", leave)
    patch(reports, "_new_entries", only_starts_after_join)


REVERTED = (
    a_missed_alert_is_never_sent,
    an_acknowledgment_gives_work_up,
    a_down_node_hides_runs_of_other_nodes,
    any_success_resets_after_failures,
    a_pause_or_undo_erases_lateness,
    a_restore_hides_an_autonomous_failure,
    joining_again_repeats_a_time,
    a_restore_stops_surviving_workers,
)
