"""The five groups of job fields in order of use, for the form, `--help` and the reference."""

from typing import Final, NamedTuple

from croncord.domain.jobs.field_table import FIELDS, JobField

_BY_NAME: Final = {field.name: field for field in FIELDS}


class Section(NamedTuple):
    """The fields of one subject."""

    key: str
    title: str
    contents: str
    """The main settings, in a few words."""
    page: str
    """The page of the manual, as a path below `/docs/`."""
    names: str
    """The field names in display order, separated by spaces."""

    @property
    def fields(self) -> list[JobField]:
        return [_BY_NAME[name] for name in self.names.split()]


class Group(NamedTuple):
    """Related sections, the most used first."""

    key: str
    title: str
    sections: tuple[Section, ...]

    @property
    def fields(self) -> list[JobField]:
        return [field for section in self.sections for field in section.fields]


GROUPS: Final = (
    Group("basics", "Basics", (
        Section(
            "script", "Schedule and script", "name, schedule, time zone, script", "jobs/scripts",
            "name schedule timezone script heartbeat ping_grace_seconds",
        ),
        Section(
            "what", "Description and tags", "description, tags, owner", "reference/job-fields",
            "description tags owner",
        ),
    )),
    Group("execution", "Execution", (
        Section(
            "environment", "Timeout and environment", "timeout, user, variables, secrets, directory", "jobs/scripts",
            "timeout_seconds user environment secrets working_directory run_like",
        ),
        Section(
            "concurrency", "Concurrency", "overlapping runs, locks", "jobs/concurrency",
            "overlap locks",
        ),
        Section(
            "parameters", "Parameters", "values that you enter when you start a run", "jobs/parameters",
            "parameters",
        ),
        Section(
            "approval", "Approvals", "a second user confirms a run", "secure/approvals",
            "approver approve_in_workflow",
        ),
    )),
    Group("failures", "Failures and alerts", (
        Section(
            "retries", "Retries", "retries, node failures, pause after failures", "jobs/retries",
            "retries.count retries.delay_seconds retries.backoff retries.max_delay_seconds retries.other_node "
            "delivery pause_after_failures recovery",
        ),
        Section(
            "notify", "Notifications", "channels, missed-run alerts, deadlines", "jobs/alerts",
            "notify.channels notify.on expect_within_seconds notify.too_long_seconds must_end_by "
            "notify.after_failures notify.ignore_unusual notify.muted",
        ),
        Section(
            "exit_codes", "Exit codes", "warning, nothing to do, no retry", "jobs/exit-codes",
            "exit_codes.success exit_codes.warning exit_codes.nothing exit_codes.no_retry",
        ),
    )),
    Group("resources", "Nodes and resources", (
        Section(
            "where", "Placement", "nodes, labels, every node, autonomous", "jobs/placement",
            "target.nodes target.labels target.strategy target.every_node target.on_join target.on_boot autonomous",
        ),
        Section(
            "limits", "Limits", "memory, CPU, processes, log size, priority", "jobs/resource-limits",
            "limits.memory_bytes limits.cpu_percent limits.processes limits.open_files limits.log_bytes "
            "limits.on_limit limits.files_bytes kill_grace_seconds nice ionice umask",
        ),
        Section(
            "retention", "Retention", "how many runs and logs to keep", "jobs/logs",
            "retention.runs retention.failures retention.days retention.bytes",
        ),
        Section(
            "container", "Container", "image, command, volumes, network", "jobs/containers",
            "container.image container.command container.args container.use_entrypoint container.user "
            "container.volumes container.pull container.network container.network_name container.shm_size",
        ),
    )),
    Group("workflows", "Workflows and scheduling", (
        Section(
            "after", "Dependencies", "run after other jobs", "workflows/dependencies",
            "after after_mode",
        ),
        Section(
            "when", "Schedule options", "calendars, start and end dates, jitter, pause", "jobs/schedules",
            "calendars start_at end_at jitter_seconds dst paused",
        ),
        Section(
            "misfire", "Missed runs", "catch up after an outage", "jobs/schedules",
            "misfire.policy misfire.window_seconds misfire.max_runs misfire.per_minute misfire.if_host_was_up",
        ),
        Section(
            "wait", "Waiting", "wait for files or for jobs with their own schedules", "workflows/waiting",
            "wait_for wait_until wait_expired",
        ),
        Section(
            "business", "Business days", "working week, holidays, business date", "workflows/business-days",
            "business_days.calendars business_days.week day_starts_at",
        ),
        Section(
            "rollout", "Fan-out and rollout", "one run per item, canary, batch size", "workflows/fan-out",
            "for_each.items for_each.from rollout.first rollout.batch rollout.pause_seconds rollout.max_failures",
        ),
    )),
)  # fmt: skip
