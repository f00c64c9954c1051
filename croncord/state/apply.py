# Replicated state: CONTRIBUTING.md says how to change it.
"""Dispatches each command to its handler."""

from collections.abc import Callable
from types import MappingProxyType
from typing import Any

from croncord.domain.feature_level import reworded
from croncord.state import (
    access_apply,
    access_commands,
    approvals_apply,
    backfill_apply,
    backfill_commands,
    calendars_apply,
    clock_apply,
    clock_commands,
    commands,
    flow_commands,
    job_addresses_apply,
    jobs_apply,
    kills_apply,
    later_runs_apply,
    level_apply,
    nodes_apply,
    notify_apply,
    notify_commands,
    outputs_apply,
    ping_commands,
    pings_apply,
    reconnecting,
    requests_apply,
    runs_apply,
    sealed_values,
    secrets_apply,
    settings_apply,
    throttling_apply,
    token_use_apply,
    trial_commands,
    trials_apply,
    views_apply,
    worker_commands,
    workers_apply,
)
from croncord.state.state import ClusterState, Outcome, refuse

_FIRST_YEAR, _END_YEAR = 1970, 2200
"""The range of schedules. Within it, date arithmetic cannot overflow."""

Handler = Callable[[ClusterState, Any], Outcome]

HANDLERS: MappingProxyType[type, Handler] = MappingProxyType(
    {
        commands.PutJob: jobs_apply.put_job,
        commands.PauseJob: jobs_apply.pause_job,
        commands.DeleteJob: jobs_apply.delete_job,
        commands.TriggerRun: requests_apply.trigger_run,
        commands.DecideApproval: approvals_apply.decide_approval,
        clock_commands.BeginLaterRuns: later_runs_apply.begin_later_runs,
        commands.ReportRun: pings_apply.report_run,
        ping_commands.RecordPing: pings_apply.record_ping,
        ping_commands.AttachPingLog: pings_apply.attach_ping_log,
        ping_commands.CheckExternalRuns: pings_apply.check_external_runs,
        backfill_commands.Backfill: backfill_apply.backfill,
        backfill_commands.CancelBackfill: backfill_apply.cancel_backfill,
        flow_commands.ContinueFlow: requests_apply.continue_flow,
        trial_commands.TryJob: trials_apply.try_job,
        commands.DecideTicks: runs_apply.decide_ticks,
        commands.AssignRuns: runs_apply.assign_runs,
        commands.ConcludeRuns: runs_apply.conclude_runs,
        commands.ClaimRuns: runs_apply.claim_runs,
        commands.ReconnectRuns: reconnecting.reconnect_runs,
        commands.FinishRuns: runs_apply.finish_runs,
        commands.CloseLogs: outputs_apply.close_logs,
        commands.RequestKill: kills_apply.request_kill,
        commands.ReportKill: kills_apply.report_kill,
        commands.MarkNodes: nodes_apply.mark_nodes,
        commands.PutNode: nodes_apply.put_node,
        commands.DrainNode: nodes_apply.drain_node,
        commands.FreezeNode: nodes_apply.freeze_node,
        commands.SetLogLevel: nodes_apply.set_log_level,
        commands.RemoveNode: nodes_apply.remove_node,
        commands.PutJoinToken: nodes_apply.put_join_token,
        commands.AdmitNode: nodes_apply.admit_node,
        commands.RevokeJoinToken: nodes_apply.revoke_join_token,
        worker_commands.IssueWorkerKey: workers_apply.issue_worker_key,
        worker_commands.ConfirmWorkerKey: workers_apply.confirm_worker_key,
        worker_commands.ReportRetiredKey: workers_apply.report_retired_key,
        worker_commands.NoteClusterSecret: workers_apply.note_cluster_secret,
        worker_commands.RequireWorkerKeys: workers_apply.require_worker_keys,
        worker_commands.AcceptLabels: workers_apply.accept_labels,
        worker_commands.ReserveNode: workers_apply.reserve_node,
        worker_commands.TakeIdentity: workers_apply.take_identity,
        commands.PauseCluster: settings_apply.pause_cluster,
        commands.SetLabelLimits: settings_apply.set_label_limits,
        commands.PutCalendar: calendars_apply.put_calendar,
        commands.DeleteCalendar: calendars_apply.delete_calendar,
        commands.RecordCalendar: calendars_apply.record_calendar,
        commands.PutView: views_apply.put_view,
        commands.DeleteView: views_apply.delete_view,
        access_commands.PutSecret: secrets_apply.put_secret,
        access_commands.DeleteSecret: secrets_apply.delete_secret,
        access_commands.Reseal: sealed_values.reseal,
        commands.RaiseLevel: level_apply.raise_level,
        clock_commands.RescheduleJobs: clock_apply.reschedule_jobs,
        commands.InitCluster: settings_apply.init_cluster,
        access_commands.PutToken: access_apply.put_token,
        access_commands.RevokeToken: access_apply.revoke_token,
        access_commands.RotateToken: access_apply.rotate_token,
        access_commands.RecordTokenUse: token_use_apply.record_token_use,
        access_commands.RecordThrottling: throttling_apply.record_throttling,
        access_commands.PutJobAddress: job_addresses_apply.put_job_address,
        access_commands.WithdrawJobAddress: job_addresses_apply.withdraw_job_address,
        access_commands.PutUser: access_apply.put_user,
        access_commands.AdmitUser: access_apply.admit_user,
        access_commands.ChangePassword: access_apply.change_password,
        access_commands.RemoveUser: access_apply.remove_user,
        access_commands.EndSession: access_apply.end_session,
        access_commands.EndSessions: access_apply.end_sessions,
        access_commands.EndAllSessions: access_apply.end_all_sessions,
        access_commands.PutLink: access_apply.put_link,
        access_commands.UseLink: access_apply.use_link,
        access_commands.RecordEvent: lambda _state, _command: Outcome(),
        notify_commands.PutChannel: notify_apply.put_channel,
        notify_commands.DeleteChannel: notify_apply.delete_channel,
        notify_commands.SetNotifySettings: notify_apply.set_notify_settings,
        notify_commands.SetPublicUrl: notify_apply.set_public_url,
        notify_commands.SendTest: notify_apply.send_test,
        notify_commands.SendReport: notify_apply.send_report,
        notify_commands.RaiseAlarms: notify_apply.raise_alarms,
        notify_commands.RecordDeliveries: notify_apply.record_deliveries,
    }
)


def apply(state: ClusterState, command: commands.AnyCommand) -> Outcome:
    """Apply a command to the state, or reject it and change nothing.

    The same state and command give the same outcome on every node. Never raises, whatever the
    command contains.
    """
    if not _FIRST_YEAR <= command.at.year < _END_YEAR:
        return refuse("malformed", f"the year of the command's time is {command.at.year}")
    outcome = HANDLERS[type(command)](state, command)
    if outcome.refusal is None or not outcome.old_message:
        return outcome
    message = reworded(state.level, outcome.refusal.message, before=outcome.old_message)
    return refuse(outcome.refusal.code, message, outcome.refusal.field)
