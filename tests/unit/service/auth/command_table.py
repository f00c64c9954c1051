"""What each replicated command changes, and whose right covers that.

`test_command_table.py` compares the table with what the recorded scenes do. The columns are:

- command: its class.
- subject: what it names.
- right: the weakest one of `RIGHTS` that can cause it.
- call: an API call that needs this right for it, if there is one.
- changes: the `AREAS` that it can change.
- second jobs: its `EFFECTS` on jobs that it does not name. Only a limited right needs them.
"""

from typing import NamedTuple


class Right(NamedTuple):
    holder: str
    answers: str = ""
    """The line of `tests/support/web/access_table.py` that its calls must have."""
    is_limited: bool = False
    """Its holder may lack the rights to other jobs."""


class Effect(NamedTuple):
    observed: str
    """The relation to the named job, and what changes."""
    covered_by: str
    tests: tuple[str, ...]
    """Below `tests/unit`. They show with a limited account that the right is enforced."""


class Row(NamedTuple):
    command: str
    subject: str
    right: str
    call: str
    changes: str
    second_jobs: str


RIGHTS = {
    "anyone": Right("a client, for its own sign-in or request", is_limited=True),
    "own": Right("an account, for itself", "✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓", is_limited=True),
    "password": Right("a user who knows the password", "✓ ✓ ✓ ✓ ✓ ✓ – – – –", is_limited=True),
    "user": Right("a user, for their own API tokens", is_limited=True),
    "url": Right("the holder of a webhook or ping URL, as its creator", is_limited=True),
    "run": Right("an operator of the job", "– ✓ ✓ – ✓/404 ✓/– – ✓ – ✓", is_limited=True),
    "approve": Right("an approver of the job", "– ✓ ✓ – ✓/404 ✓/– – – – –", is_limited=True),
    "edit": Right("an editor of the job", "– ✓ ✓ – ✓/404 ✓/– – – ✓/404 ✓", is_limited=True),
    "apply": Right("an editor of each job", "– ✓ ✓ – ✓ ✓ – – ✓ ✓", is_limited=True),
    "test": Right("an editor who can also run", "– ✓ ✓ – ✓/– ✓/– – – – ✓", is_limited=True),
    "source": Right("a git source, with its own grant even if an admin syncs it", is_limited=True),
    "operator": Right("an operator without grants, who can edit all jobs", "– ✓ ✓ – – – – – – ✓"),
    "admin": Right("an admin", "– – ✓ – – – – – – –"),
    "worker": Right("a node, about itself; the tests of workers' messages check its claims"),
    "member": Right("a member, which has the cluster secret"),
    "leader": Right("the leader of the newest term"),
}

AREAS = {
    # Also a change of a job's definition or rights.
    "jobs": "deleted deleted_jobs absences former_names staged_parts",
    # Also the pause of a job or of the cluster.
    "pauses": "pause_details",
    # Also automatic pauses. A job's entry has its next time, and runs keep versions alive.
    "runs": """
        jobs versions open_runs recent results lost unclosed run_summaries keys request_digests
        flows unmerged_ends held_steps run_groups group_handovers backlog missed_times
        backfill_results date_results result_dates used_files external_runs counted_triggers
        delegations delegations_of_removed_nodes reclaimed late_reports failures
        given_up
    """,
    # A command that can change runs can also change these.
    "alerts": """
        watches delays deliveries delivered incidents new_alerts reported acknowledged_problems
        mutes node_alerts cluster_alerts channel_errors alerted last_channel_uses backlogs
        recent_attempts
    """,
    "webhooks": "addresses",
    "sources": "sources managed_jobs version_commits",
    "adoptions": "adoptions",
    "calendars": "calendars",
    "secrets": "secrets",
    "channels": "channels notify_settings",
    "accounts": "users tokens links ended_sessions sso_tags",
    "views": "views",
    "nodes": "nodes removed join_tokens workers worker_policies",
    "settings": """
        label_limits default_retention first_cluster_id zone_rules replaced_zone_rules
        zone_recalculation checked_since rule_starts
    """,
}
"""The tables of the state, by area."""

_SECOND = "service/auth/test_second_jobs.py::"
_RIGHTS = "service/auth/test_job_rights.py::"
_APPROVALS = "service/auth/test_approval_bypasses.py::"

EFFECTS = {
    "steps": Effect(
        "downstream runs",
        "A result starts or skips steps. The editor who saved the dependency allowed that.",
        (
            _SECOND + "test_only_an_editor_of_a_job_lets_another_team_start_it",
            _SECOND + "test_a_kill_starts_only_the_failure_handler_that_another_team_saved",
            _APPROVALS + "test_a_step_waits_unless_a_schedule_started_its_workflow",
        ),
    ),
    "waits": Effect(
        "downstream runs",
        "A result or an acknowledgment ends waits. The editor who saved `wait_for` allowed that.",
        (_SECOND + "test_only_an_editor_of_a_job_lets_it_wait_for_another_team",),
    ),
    "inputs": Effect(
        "downstream runs",
        "Steps inherit values. Code needs the right to edit the step, and secrets a common tag.",
        (
            _SECOND + "test_a_variable_is_no_code_in_a_later_step_of_another_team",
            _SECOND + "test_a_retry_passes_no_new_code_to_a_later_step",
            _RIGHTS + "test_foreign_tag_inherits_no_secret_parameter",
        ),
    ),
    "supersedes": Effect(
        "downstream runs",
        "Outdated steps start nothing more, and waiting ones are canceled. None is killed.",
        (_SECOND + "test_a_rerun_lets_the_running_step_of_another_team_finish",),
    ),
    "kills": Effect(
        "downstream runs",
        "The backfill's queued steps are canceled. Killing one needs the right to run its job.",
        (_SECOND + "test_canceling_a_backfill_kills_only_the_steps_that_the_caller_can_run",),
    ),
    "renames": Effect(
        "downstream definition",
        "Dependencies follow a rename, which keeps what their editor allowed.",
        (_SECOND + "test_a_rename_changes_only_that_name_in_the_job_of_another_team",),
    ),
    "suspends": Effect(
        "downstream definition",
        "A move or deletion suspends dependencies. Undoing it resumes only those that it suspended.",
        (
            _RIGHTS + "test_moving_the_upstream_job_suspends_the_dependency",
            _RIGHTS + "test_other_team_cannot_block_a_deletion_or_inherit_the_name",
            "service/jobs/test_restoring_jobs.py::test_suspended_dependency_resumes_unless_its_job_changed_teams",
        ),
    ),
    "autonomy": Effect(
        "upstream definition",
        "Turning off `autonomous` needs the right to edit the upstream job.",
        (
            "service/auth/test_upstream_autonomy.py::test_a_viewer_of_the_upstream_job_cannot_turn_off_its_autonomy",
        ),
    ),
    "evicts": Effect(
        "unrelated undo",
        "No right: all teams share the limit on deleted jobs, beyond which the oldest are purged.",
        (_SECOND + "test_a_deletion_purges_the_job_of_another_team_only_beyond_the_limit",),
    ),
}

_TABLE = """
PutJob              | a job                     | edit     | PATCH /api/v1/jobs/{job}                      | jobs pauses runs webhooks sources | renames suspends autonomy steps waits
DeleteJob           | a job                     | edit     | DELETE /api/v1/jobs/{job}                     | jobs pauses runs webhooks sources | suspends evicts steps waits
PurgeJobs           | deleted jobs              | edit     | POST /api/v1/deleted-jobs:purge               | jobs pauses runs sources          |
ReclaimJob          | a job's delegations       | edit     | POST /api/v1/jobs/{job}/reclaim               | runs                              | steps waits
ApplyJobs           | jobs                      | apply    | POST /api/v1/jobs:apply                       | jobs pauses runs webhooks sources | renames suspends autonomy evicts steps waits
StagePart           | a part of a batch         | apply    | POST /api/v1/jobs:apply                       | jobs                              |
DiscardParts        | parts of a batch          | apply    | POST /api/v1/jobs:apply                       | jobs                              |
TryJob              | an unsaved job            | test     | POST /api/v1/jobs:try                         | runs                              |
ApplySource         | a source and its jobs     | source   |                                               | jobs pauses runs webhooks sources | renames suspends autonomy evicts steps waits
RecordSource        | a source's status         | source   |                                               | sources alerts                    |

TriggerRun          | a job                     | run      | POST /api/v1/jobs/{job}/run                   | runs webhooks                     | steps inputs waits
ContinueFlow        | a run                     | run      | POST /api/v1/runs/{run}/continue              | runs                              | steps inputs supersedes waits
RequestKill         | a run                     | run      | POST /api/v1/runs/{run}/kill                  | runs                              | steps waits
KillGroup           | a run group               | run      | POST /api/v1/runs/{run}/kill                  | runs                              | steps waits
ReleaseRun          | a waiting run             | run      | POST /api/v1/runs/{run}/release               | runs                              |
FinishRuns          | results, or a lost run    | run      | POST /api/v1/runs/{run}/resolve               | runs                              | steps waits
Backfill            | a job                     | run      | POST /api/v1/jobs/{job}/backfill              | runs                              | steps waits
CancelBackfill      | a backfill                | run      | DELETE /api/v1/jobs/{job}/backfill/{backfill} | runs                              | kills steps waits
PauseJob            | a job                     | run      | POST /api/v1/jobs/{job}/pause                 | pauses runs                       | steps waits
MuteJob             | a job                     | run      | POST /api/v1/jobs/{job}/mute                  | alerts                            |
AcknowledgeFailure  | a failure                 | run      | POST /api/v1/failures:acknowledge             | runs                              | waits
AcknowledgeProblem  | a problem                 | run      | POST /api/v1/problems:acknowledge             | alerts                            |
PutJobAddress       | a webhook or ping URL     | run      | POST /api/v1/jobs/{job}/addresses             | webhooks                          |
WithdrawJobAddress  | a webhook or ping URL     | run      | DELETE /api/v1/jobs/{job}/addresses/{address} | webhooks                          |
DecideApproval      | a run                     | approve  | POST /api/v1/runs/{run}/approve               | runs                              | steps waits
RecordPing          | a ping                    | url      |                                               | runs webhooks                     | steps waits
ReportRun           | a ping                    | url      |                                               | runs webhooks                     | steps waits
AttachPingLog       | a ping's run              | url      |                                               | runs                              |
RecordThrottling    | a webhook or ping URL     | url      |                                               | webhooks alerts                   |

RecordEvent         | an audit entry            | anyone   |                                               |                                   |
UseLink             | a sign-in link            | anyone   |                                               | accounts                          |
AdmitUser           | an SSO account            | anyone   |                                               | accounts nodes                    |
EndSession          | a session                 | anyone   |                                               | accounts                          |
EndSessions         | its user's sessions       | anyone   |                                               | accounts                          |
RecordTokenUse      | an API token              | anyone   |                                               | accounts                          |
ChangePassword      | a user                    | password | PUT /api/v1/users/{name}/password             | accounts                          |
PutView             | a saved view              | own      | PUT /api/v1/views/{listing}/{view}            | views                             |
DeleteView          | a saved view              | own      | DELETE /api/v1/views/{listing}/{view}         | views                             |

PutCalendar         | a calendar                | operator | PUT /api/v1/calendars/{calendar}              | calendars runs                    |
DeleteCalendar      | a calendar                | operator | DELETE /api/v1/calendars/{calendar}           | calendars                         |

StartAdoptions      | entries of a host         | admin    | POST /api/v1/discovered:adopt                 | adoptions jobs pauses runs        |
ChangeAdoptions     | adoptions                 | admin    | POST /api/v1/discovered:release               | adoptions jobs pauses runs        |
PutSource           | a source                  | admin    | PUT /api/v1/sources/{source}                  | sources                           |
DeleteSource        | a source                  | admin    | DELETE /api/v1/sources/{source}               | sources alerts                    |
PutSecret           | a secret                  | admin    | PUT /api/v1/secrets/{secret}                  | secrets runs                      |
DeleteSecret        | a secret                  | admin    | DELETE /api/v1/secrets/{secret}               | secrets                           |
Reseal              | encrypted values          | admin    | POST /api/v1/secrets:reseal                   | secrets calendars channels sources nodes |
PutChannel          | a channel                 | admin    | PUT /api/v1/notifications/channels/{channel}  | channels alerts                   |
DeleteChannel       | a channel                 | admin    | DELETE /api/v1/notifications/channels/{channel} | channels alerts                 |
SendTest            | a channel                 | admin    | POST /api/v1/notifications/channels/{channel}/test | alerts                       |
SetNotifySettings   | notification settings     | admin    | PUT /api/v1/notifications/settings            | channels                          |
PutUser             | a user                    | admin    | POST /api/v1/users                            | accounts nodes                    |
RemoveUser          | a user                    | admin    | DELETE /api/v1/users/{name}                   | accounts views nodes              |
PutToken            | an API token              | user     |                                               | accounts                          |
RotateToken         | an API token              | user     |                                               | accounts                          |
RevokeToken         | an API token              | user     |                                               | accounts views nodes              |
PutLink             | a sign-in link            | admin    | POST /api/v1/signin-link                      | accounts                          |
EndAllSessions      | all sessions              | admin    | DELETE /api/v1/sessions                       | accounts                          |
PutJoinToken        | a join token              | admin    | POST /api/v1/cluster/join-token               | nodes                             |
RevokeJoinToken     | a join token              | admin    | DELETE /api/v1/cluster/join-tokens/{id}       | nodes                             |
DrainNode           | a node                    | admin    | POST /api/v1/nodes/{name}/drain               | nodes runs                        |
FreezeNode          | a node                    | admin    | POST /api/v1/nodes/{name}/freeze              |                                   |
SetLogLevel         | a node                    | admin    | PUT /api/v1/nodes/{name}/log-level            | nodes                             |
AcceptLabels        | a worker                  | admin    | POST /api/v1/nodes/{name}/accept              | nodes runs                        |
ReserveNode         | a node                    | admin    | PUT /api/v1/nodes/{name}/reservation          | nodes runs                        |
RequireWorkerKeys   | the policy for workers    | admin    | PUT /api/v1/cluster/node-keys                 | nodes                             |
PauseCluster        | the cluster               | admin    | POST /api/v1/cluster/pause                    | pauses runs                       |
SetLabelLimits      | the limits of labels      | admin    | PUT /api/v1/cluster/label-limits              | settings runs                     |
SetDefaultRetention | the default retention     | admin    | PUT /api/v1/cluster/retention                 | settings                          |

AdmitNode           | a joining node            | worker   |                                               | nodes                             |
PutNode             | a node                    | worker   |                                               | nodes runs                        |
RemoveNode          | a node                    | worker   |                                               | nodes runs                        |
TakeIdentity        | a node's process          | worker   |                                               | nodes runs                        |
IssueWorkerKey      | a worker's key            | worker   |                                               | nodes                             |
ConfirmWorkerKey    | a worker's key            | worker   |                                               | nodes                             |
ReportRetiredKey    | a worker's key            | worker   |                                               | nodes                             |
NoteClusterSecret   | a worker's key            | worker   |                                               | nodes                             |
ClaimRuns           | assigned runs             | worker   |                                               | runs                              |
ReconnectRuns       | lost runs                 | worker   |                                               | runs                              |
ReportKill          | a run                     | worker   |                                               | runs                              |
ReportRuns          | runs of autonomous jobs   | worker   |                                               | runs                              |
ReportFiles         | waiting runs              | worker   |                                               | runs                              |
ReportChangedFiles  | assigned runs             | worker   |                                               | runs                              |

InitCluster         | the cluster               | member   |                                               | settings accounts                 |
SetPublicUrl        | the public URL            | member   |                                               | channels                          |
ShareZoneRules      | time zone rules           | member   |                                               | settings nodes                    |
CloseLogs           | logs of runs              | member   |                                               | runs                              |

DecideTicks         | scheduled times           | leader   |                                               | runs                              |
DecideCatchUps      | missed times              | leader   |                                               | runs                              |
RecordBacklog       | missed times              | leader   |                                               | runs                              |
RescheduleJobs      | scheduled times           | leader   |                                               | runs                              |
CorrectNextTimes    | scheduled times           | leader   |                                               | runs settings                     |
AssignRuns          | queued runs               | leader   |                                               | runs nodes                        |
RequeueRuns         | assigned runs             | leader   |                                               | runs                              |
HoldRuns            | queued runs               | leader   |                                               | runs                              |
BeginLaterRuns      | delayed runs              | leader   |                                               | runs                              |
ConcludeRuns        | runs                      | leader   |                                               | runs                              |
ExpireReports       | unreported runs           | leader   |                                               | runs                              |
BeginWaits          | waiting runs              | leader   |                                               | runs                              |
ExpireWaits         | waiting runs              | leader   |                                               | runs                              |
UnpinRuns           | waiting runs              | leader   |                                               | runs                              |
PutDateResults      | results of dates          | leader   |                                               | runs                              |
PutBackfillResult   | a backfill                | leader   |                                               | runs                              |
CheckExternalRuns   | external runs             | leader   |                                               | runs webhooks                     |
RecordMissedPings   | heartbeat jobs            | leader   |                                               | runs                              |
EndQuiet            | timed pauses and mutes    | leader   |                                               | pauses runs                       |
RecordCalendar      | a calendar                | leader   |                                               | calendars runs                    |
RaiseAlarms         | alerts of jobs            | leader   |                                               | runs                              |
RaiseNodeAlert      | missing nodes             | leader   |                                               | alerts                            |
RecoverNodes        | returned nodes            | leader   |                                               | alerts                            |
SetClusterProblem   | a problem                 | leader   |                                               | alerts                            |
ReportProblems      | problems                  | leader   |                                               | alerts                            |
RecordDeliveries    | notifications             | leader   |                                               | alerts                            |
KeepChannelsAlive   | idle Teams channels       | leader   |                                               | alerts channels                   |
SendReport          | the weekly report         | leader   |                                               | alerts channels                   |
MarkNodes           | nodes                     | leader   |                                               | nodes runs                        |
RaiseLevel          | the cluster feature level | leader   |                                               | settings nodes runs jobs accounts |
EnterLevel          | the cluster feature level | member   |                                               | settings views                    |
"""

ROWS = [Row(*map(str.strip, line.split("|"))) for line in _TABLE.splitlines() if line]
