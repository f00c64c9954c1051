# Replicated state: CONTRIBUTING.md says how to change it.
"""Cluster feature levels, which keep rolling upgrades compatible.

During an upgrade, nodes of several releases read the same Raft log. The replicated state therefore
has a feature level, and stores only what that level supports. It rises when all members run a
release that supports the next one (`croncord.state.cluster.feature_level`). Level 1 is the release a8960ff.

- New field, with a default: `limit: Annotated[int, since(2)] = 0`
- New value of a field: `kind: Annotated[Kind, since(3, "slack")]`
- New syntax in a text field: a property `syntax_level`, as in `JobSpec`
- New command: `needs_level = 2` in its class
- Changed rule: a row in `Rule`, and `if state.has(Rule.JOIN_LANES): ...`

A request that needs a higher level is rejected with the names of the nodes that hold the level
back. `docs/internals/recipes.md` explains how to raise the level.
"""

from enum import Enum, unique
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

LEVEL: Final = 8
"""The highest feature level that this release supports."""

FIRST_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0")
"""The first release that supports each feature level, starting at 1."""


@unique
class Rule(Enum):
    """A behavior that starts at a feature level. Never change the level of a released rule.

    A comment above a rule says what users see while the cluster is BELOW that rule's feature level.
    """

    LEVEL_MARKS = 2, "The Raft journal and handshake carry the feature level"
    NODES_REPORT_LEVEL = 2, "Nodes report their feature level and boot ID"
    KEEP_ENDED_SESSIONS = 2, "The newest ended sessions outlast their expiry"
    TOKEN_CLEANUP = 2, "Revoking a token deletes what its name owns"
    TRIMMED_LABELS = 2, "Targets ignore whitespace around labels"
    REMAINING_ALERTS = 2, "A recovery counts the alerts that remain open"
    REPORT_PERIOD = 2, "Saving notification settings keeps the report's period"
    DELIVERY_RETRIES = 2, "Deliveries are retried in order, and per recipient"
    ANOMALY_ALERTS = 2, "Unusual runs cause an alert"
    SORTED_BLOCKERS = 2, "The blocking run is the one with the lowest ID"
    ACTIVE_RUNS_FIRST = 2, "Active runs are stored before finished ones"
    LOST_RUNS_RECONNECT = 2, "A lost run continues when its node returns"
    RETRY_RESETS_LOG = 2, "A retry starts without the previous attempt's log details"
    WORKFLOW_IDS = 2, "Runs record their workflow run"
    ARTIFACTS = 2, "Runs can store artifacts"
    CLOCK_RESCHEDULING = 2, "Jobs are rescheduled after the clock is set back"
    JOB_ORIGINS = 2, "Imported jobs record their origin"

    CLAIM_MANUAL_RUNS = 3, "The leader claims a manual run when it assigns it"
    SAVE_CHECKS_PROGRESS = 3, "Saving a job checks which scheduled times are decided"

    STANDARD_WORDING = 4, "Stored text uses the terms of the glossary"
    AUDIT_CHAIN = 4, "Audit entries form a hash chain"
    AUDIT_DETAILS = 4, "Audit entries are longer, and name inputs, access and nodes"
    AUDIT_UNESCAPED = 4, "Audit text does not depend on Python's Unicode tables"
    TOKEN_OWNERS = 4, "Tokens record the users who created or rotated them"
    TOKEN_USAGE = 4, "Tokens record the day of their last use"
    JOB_RIGHTS = 4, "Jobs record their trusted tags and suspended dependencies"
    REQUEST_DIGESTS = 4, "An idempotency key is bound to its request"
    ATOMIC_PLANS = 4, "A plan changes all of its jobs in one command"
    CALENDAR_REVISIONS = 4, "Each change of a calendar has a revision"
    CALENDAR_AT_START = 4, "A calendar is checked again when a queued run starts"
    BUSINESS_DATES = 4, "Runs have a business date"
    JOIN_TOKEN_REVOCATION = 4, "Join tokens can be revoked, and end with their creator"
    ADMISSION_TERMS = 4, "A node keeps the disk and the terms that it was admitted with"
    WORKER_KEYS = 4, "Each worker has its own key and identity"
    WORKER_SECRETS = 4, "Members decrypt secrets for workers, and record which"
    NODE_CAPABILITIES = 4, "Nodes report their capabilities and whether they run jobs"
    JOB_RESULTS = 4, "Each job has a stored result, which users can acknowledge"
    MISSED_RUN_ALERTS = 4, "Dropped runs and unmet dependencies cause alerts"
    DELAY_ALERTS = 4, "Runs that the cluster delayed cause an alert"
    DEADLINES_WITHOUT_RUNS = 4, "A deadline also applies if no run is active"
    UNCONFIRMED_DELIVERIES = 4, "Deliveries record that they were sent without a reply"
    HEARTBEAT_MONITORING = 4, "Pings are stored per ping URL"
    WEBHOOKS_RESPECT_PAUSES = 4, "A webhook trigger can respect pauses"
    THROTTLING_ALERTS = 4, "A throttled webhook trigger is reported"
    APPROVAL_PER_REQUEST = 4, "An approval is for one request, with its inputs and owners"
    CANCEL_REFUSES_APPROVAL = 4, "Canceling an unapproved run skips it"
    PERMISSION_WHEN_DUE = 4, "A delayed run needs its requester's permission when due"
    NODES_CONFIRM_KILLS = 4, "Only a node's result confirms a kill"
    EXTENDED_RESULTS = 4, "Nodes report the result fields of release 0.4.0"
    QUEUE_LIMITS = 4, "A job's queued and unapproved runs are limited"
    END_IN_QUEUE_ORDER = 4, "Runs that end together do so in queue order"
    CLAIM_DUE_RUNS = 4, "The leader claims any due run when it assigns it"
    OVERLAP_BY_SCRIPT_TIMES = 4, "Concurrency policies use the times that scripts ran"
    RENAME_UPSTREAM_JOBS = 4, "A job with downstream jobs can be renamed"
    CYCLES_BY_NEW_DEPENDENCIES = 4, "Only new dependencies are checked for cycles"
    STEPS_STAY_ON_NODE = 4, "An every-node step follows its upstream run per node"
    STEP_INHERITANCE = 4, "Steps inherit the inputs of their workflow run"
    JOIN_LANES = 4, "Joins track each upstream result, and wait for indirect steps"
    RERUNS_SUPERSEDE = 4, "A rerun replaces the run that it repeats"

    SORTED_DIGEST = 5, "The state digest does not depend on the layout of structs"
    OPEN_FAILURES = 5, "A failure stays open until the same work succeeds"
    FAILURES_PER_TRIGGER = 5, "The runs of a trigger on all nodes count as one failure"
    OVERLAP_BY_OWN_SCOPE = 5, "A result skips only the deferred runs that waited for its run"
    JOINS_MERGE_ONCE = 5, "A join merges the results of all nodes at once"
    RERUNS_USE_FILES = 5, "A file that a rerun waits for is not new to other runs"
    GROUPS_CONTINUE_ONCE = 5, "A request with an outdated run history cannot continue a group"
    ATTEMPT_DETAILS = 5, "Each attempt has its own resource usage, error and execution context"
    NODE_OUTAGES = 5, "A node that stays down causes an alert, and is the cause of its late runs"
    PAUSES_HOLD = 5, "A pause holds the runs that exist"
    CALENDARS_HOLD = 5, "A run waits for the end of a blackout that began after its trigger"
    FILES_AT_LAUNCH = 5, "A run waits again if its file has changed before it starts"
    FILES_LEAVE_NODES = 5, "A run waits again if the node that found its file is unavailable"
    FILE_BACKLOG_IN_ORDER = 5, "Scheduled runs that waited for the same file get it one at a time"
    OLD_FILES_RUN = 5, "A file with an old ctime is new in a directory that has had no such file"
    DATE_OF_FILE = 5, "A run that waits for any new file gets the date on which it is found"
    ROLLOUT_EVIDENCE = 5, "A rollout counts absent nodes, and needs a canary that worked and is up"
    UNABLE_NODES_MISS = 5, "A node that lacks a capability misses its run of an every-node job"
    JOBS_AT_LAUNCH = 5, "A run waits again if an awaited job runs again before it starts"
    COMPLETE_DATES = 5, "A date is complete when nothing upstream is active, due or failed"
    WAIT_WARNINGS = 5, "A run that started with unmet conditions or despite a failure warns"
    WEEKEND_DATES = 5, "The previous date is in the weekend if both jobs are scheduled then"
    OWN_PREVIOUS_DATE = 5, "A job can wait for its own previous date"
    ORDERED_BACKFILLS = 5, "A backfill run does not start while an earlier one waits"
    SCHEDULE_ZONE_DATES = 5, "Business dates use the time zone that the schedule names"
    EMPTY_BRANCHES = 5, "An empty list ends only its own branch, and cleanup follows any work"
    NOTHING_REPAIRS_NOTHING = 5, "A retry or rerun that finds no work after a failure is a warning"
    CI_RESULT_FILTERS = 5, "Webhook filters can select the result of a CI run"
    SOURCE_CONTENT = 5, "A source records the content of its commits, and its warnings"
    PAUSES_OUTLAST_FILES = 5, "The pause action takes over a pause that a definition has set"
    UNCHANGED_SAVES = 5, "A save that changes nothing creates no version"
    OUTDATED_STEPS = 5, "Later steps run again when a continued group has new results"
    MCP_KEYS_PER_TOKEN = 5, "Each token has its own idempotency keys for the MCP tool run_job"
    JOB_IDENTITY = 5, "Deleted jobs and former names are kept, and a job can change its source"
    WORKER_TOKEN = 5, "A member withholds reserved labels from the workers of worker_token_file"
    MASKED_CSRF_TOKENS = 5, "Pages hold masked CSRF tokens, which every member accepts"
    START_TIME_ZONES = 5, "Every member reads a start time in the time zone that its form names"
    LATE_RETRIES = 6, "A lost run gets its retries if its node reports a failure later"
    OWED_STEP_ALERTS = 6, "A step that was skipped for a loss alerts if that run has succeeded"
    # A pending run that no node can take is `missed`, even if an edit gives its job a node.
    REQUEUE_RUNS = 6, "A run without a usable node follows an edit, and frees its locks and turn"
    # After an outage, a job records all its missed runs before its current runs start.
    RECORD_BACKLOG = 6, "After an outage, runs start before the missed times get their records"
    REPLACED_STEPS = 6, "A repaired step closes its failures for an earlier list or upstream node"
    # A second backfill that finds nothing to do closes the failures of the first.
    IDLE_REPETITIONS = 6, "A failure stays open if a run for its time or date finds nothing to do"
    LATE_JOIN_IDS = 6, "A join that a late result starts does not reuse the ID of an earlier step"
    UNIQUE_RERUN_IDS = 6, "A rerun cannot take the ID of a run that the state still holds"
    BACKFILL_JOINS = 6, "A join after a step that was not needed still belongs to its backfill"
    # All channels get events, whatever their style.
    PROBLEM_REPORTS = 6, "Email and chat report changes of problems, and every alert gets its end"
    TIMED_PAUSES = 6, "Every member reads the end time and the note of a pause request"
    LASTING_ACKNOWLEDGMENTS = 6, "An acknowledgment lasts while the same work fails in the same way"
    JOB_ID_IN_ETAG = 6, "ETags include the job's ID, which every member accepts"
    # Each member uses its included time zone database. A leader of 0.6.0 or later repeats no run.
    SHARED_ZONE_RULES = 6, "All members use the newest time zone rules that one of them has"
    IDLE_ADOPTED_JOBS = 6, "An adopted job that has nothing to do stays failed if its script failed"
    # An adopted entry counts as changed only if it was restored or replaced by a similar line.
    HOST_CHANGES = 6, "An adoption records its host's state, and any change of it is a problem"
    # A run that the node skips after `discover release --local` is shown as `killed`.
    NODES_SKIP_RUNS = 6, "A run that its node leaves to cron or systemd is skipped, not killed"
    WHOLE_LOG_UPLOADS = 6, "Every member accepts a worker's small log in one request"
    AUTONOMOUS_JOBS = 6, "A node starts the jobs that are delegated to it without the cluster"
    RETENTION_EXEMPTIONS = 6, "Every member retains a job's last runs and those of open failures"
    RESUMED_TIMERS = 6, "A missed-run timer continues when the clock returns from the past"
    RECURRING_MISSES = 6, "A job remembers whether a time that recurs was missed"
    LINES_RUN_LIKE_CRON = 6, "The job of an adopted line gets cron's environment at each run"
    TIMERS_START_SERVICES = 6, "The job of an adopted timer has systemd run its service"

    DELEGATED_VERSIONS = 7, "A reported run has a job version that was delegated to its node"
    RETURNING_HOSTS = 7, "A node that joins again reports the runs of its former delegations"
    EARLY_REPORTS = 7, "A run that a wrong clock has started early is recorded at once"
    # A worker that has lost an autonomous job can leave any number of times to the job's new node.
    ONE_RETURNED_TIME = 7, "A recalled node can leave only one catch-up to the leader"
    QUEUED_BEFORE_MOVE = 7, "A job is not delegated while a run is queued for another node"
    RECONNECTED_ATTEMPTS = 7, "A run records which of its attempts has reconnected"
    REPLACEMENTS = 7, "The cluster keeps the role and service user of a node for its replacement"
    LATE_WORKER_SECRETS = 7, "A worker's record has the secrets that follow a run's assignment"
    VARIABLES_KEEP_USER = 7, "A run with a limited requester's variables does not get another user"
    ACKNOWLEDGED_WORK_STAYS = 7, "An acknowledged failure stays open if a schedule repeats its work"
    LATENESS_LASTS = 7, "A pause or a restore neither ends lateness nor restarts its timer"
    # A failure that is held back alerts after the upgrade, with the next one that reaches the count.
    FAILURES_OF_SAME_WORK = 7, "`notify.after_failures` counts the failures of the same work"
    LASTING_CHECKS = 7, "A health check that keeps failing is an open problem"
    AWAITED_NODES = 7, "A node that a restore or recovery has dropped can be removed"
    REPAIRING_MEMBERS = 7, "A run group recovers if any member has closed the last failure"
    NAMED_CHANGES = 7, "A message says whether a failure has another error or has spread"
    OPSGENIE_EXPIRY = 7, "A channel that ends with Opsgenie is an open problem"
    KEEP_ALIVE = 7, "An idle Teams channel gets a message every eight weeks"
    CAUSES_FROM_RUNS = 7, "An acknowledged failure without a stored cause has that of its run"
    # Missed alerts are not derived, and a channel whose URL, key, recipients or command is changed
    # does not get the open problems again.
    DERIVED_ALERTS = 7, "The leader sends an event channel the open alerts that it lacks"
    # An alert about a dropped run does not always have an open failure to acknowledge.
    LISTED_ALERTS = 7, "Each skip that alerts opens a failure, and alerts end with the failures"
    PROMPT_RETRIES = 7, "A rejected notification is tried again within eight minutes"
    UNSENT_PROVES_NOTHING = (
        7,
        "A notification that needs no request does not end a channel's errors",
    )
    # A full queue drops its oldest notification, and a backlog is no open problem. The delivery
    # history lists a notification that was only counted as `delivered`, with the reason as response.
    ALERTS_FIRST = 7, "Routine notifications never displace an alert from the queue"
    LOST_RUNS_LACK_DURATION = 7, "A lost run does not count as running until its loss was noticed"
    JITTER_BEFORE_END = 7, "Jitter does not move a start past `end_at`"
    SKIPS_OUTLAST_EARLIER_RUNS = 7, "The alert for repeated skips lasts until a later run succeeds"
    # A message about late reports has only the last result.
    LATE_RESULTS = 7, "A late notification has the distinct outputs and errors of its runs"
    MISSING_ENTRIES = 7, "A host that lacks all of its adopted entries causes one alert"
    SCHEDULE_SUMMARIES = 7, "Every member accepts a job that still has its `schedule_summary`"
    OVERTAKEN_RUNS = 7, "An autonomous run opens no failure if a later run has done its work"
    HELD_HAND_BACKS = 7, "A pause holds an earlier time that a recalled node has not started"
    ENDS_AT_UPGRADE = 7, "The upgrade ends the alerts that an older release has left open"
    DONE_WITH_SAME_VALUES = 7, "A success with other values does not do the work of a lost time"

    # A run with a fault fails without a reason and without its exit code.
    RESULT_FAULTS = 8, "A lost artifact or an unfinished search fails a run with its own reason"
    # A worker's log cannot be read if all of its replicas were down or full.
    ADDED_REPLICAS = 8, "A member that stores a log for its replicas joins them"

    def __init__(self, level: int, _summary: str) -> None:
        self.level = level

    def applies_at(self, level: int) -> bool:
        return level >= self.level


def since(level: int, *values: str) -> msgspec.Meta:
    """Mark a field, or some of its values, as requiring a feature level. Marks can be combined."""
    return msgspec.Meta(extra={f"since_{level}": (level, values)})


def reworded(level: int, text: str, *, before: str) -> str:
    """Return `text` from feature level 4 on, and below it the wording of the older releases.

    Rejections, run records, notifications and audit entries are stored, so their text must be the
    same on every node. Do not add calls: stored text is never reworded.
    """
    return text if Rule.STANDARD_WORDING.applies_at(level) else before


_Marks = tuple[tuple[int, tuple[str, ...]], ...]
"""Feature levels, each with the values that need it; without values, the field needs it."""
_Marked = tuple[str, Any, _Marks]
"""Name, default and marks of a field that, directly or nested, may need a feature level."""


def needed_level(value: object) -> int:
    """Return the lowest feature level at which a command or value can be committed."""
    if isinstance(value, dict):
        value = tuple(value.values())
    if isinstance(value, tuple):
        return max(map(needed_level, value), default=1)
    kind: type = type(value)
    needed, fields = _levels(kind)
    needed = max(needed, getattr(value, "syntax_level", 1))
    for name, default, marks in fields:
        held = getattr(value, name)
        if held is default or held == default:
            continue
        items = held if isinstance(held, tuple) else (held,)
        for level, values in marks:
            if level > needed and (not values or any(item in values for item in items)):
                needed = level
        needed = max(needed, needed_level(held))
    return needed


def field_level(kind: inspect.Type) -> int:
    """Return the feature level that a field of this type needs for any value but its default."""
    return max((level for level, values in _marks(kind) if not values), default=1)


def drop_unset(value: msgspec.Struct, fields: dict[str, Any]) -> None:
    """Remove unset newer fields from a value's JSON.

    Clients of the first release reject a job with an unknown field.
    """
    for name, default, marks in _levels(type(value))[1]:
        held = getattr(value, name)
        if any(not values for _, values in marks) and held == default:
            del fields[name]
        elif isinstance(held, msgspec.Struct):
            drop_unset(held, fields[name])


@cache
def _levels(kind: type) -> tuple[int, tuple[_Marked, ...]]:
    """Return the feature level that a type needs, and its fields that may need a higher one."""
    if not issubclass(kind, msgspec.Struct):
        return 1, ()
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = []
    for field in described.fields:
        marks = _marks(field.type)
        if marks or any(_levels(cls) != (1, ()) for cls in structs_in(field.type)):
            fields.append((field.name, _default(field), marks))
    return getattr(kind, "needs_level", 1), tuple(fields)


def _default(field: inspect.Field) -> Any:
    """Return a field's default; msgspec turns a mutable one, such as `{}`, into a factory."""
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _marks(kind: inspect.Type) -> _Marks:
    extra = kind.extra if isinstance(kind, inspect.Metadata) else None
    return tuple(mark for key, mark in (extra or {}).items() if key.startswith("since_"))


def structs_in(kind: inspect.Type) -> list[type]:
    """Return the struct types that a field of this type may hold, also in a tuple or dict."""
    match kind:
        case inspect.StructType():
            return [kind.cls]
        case inspect.Metadata():
            return structs_in(kind.type)
        case inspect.UnionType():
            return [cls for item in kind.types for cls in structs_in(item)]
        case inspect.VarTupleType():
            return structs_in(kind.item_type)
        case inspect.DictType():
            return structs_in(kind.value_type)
    return []
