"""The five groups of job fields in order of use, for the form, `--help` and the reference."""

from typing import Final, NamedTuple

from croncord.domain.jobs.field_table import BY_NAME, JobField


class Section(NamedTuple):
    """The fields of one subject."""

    key: str
    title: str
    page: str
    """The page of the manual, as a path below `/docs/`."""
    names: str
    """The field names in display order, separated by spaces."""

    @property
    def fields(self) -> list[JobField]:
        return [BY_NAME[name] for name in self.names.split()]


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
            "script", "Schedule and script", "start/scripts",
            "name schedule timezone script heartbeat ping_grace_seconds",
        ),
        Section(
            "what", "Description and tags", "reference/job-fields",
            "description tags owner",
        ),
    )),
    Group("execution", "Execution", (
        Section(
            "environment", "Timeout and environment", "start/scripts",
            "timeout_seconds user environment secrets working_directory run_like",
        ),
        Section(
            "concurrency", "Concurrency", "jobs/concurrency",
            "overlap locks",
        ),
        Section(
            "parameters", "Parameters", "jobs/parameters",
            "parameters",
        ),
        Section(
            "approval", "Approvals", "secure/approvals",
            "approver approve_in_workflow",
        ),
    )),
    Group("failures", "Failures and alerts", (
        Section(
            "retries", "Retries", "jobs/retries",
            "retries.count retries.delay_seconds retries.backoff retries.max_delay_seconds retries.other_node "
            "delivery pause_after_failures recovery",
        ),
        Section(
            "notify", "Notifications", "start/get-alerts",
            "notify.channels notify.on expect_within_seconds notify.too_long_seconds must_end_by "
            "notify.after_failures notify.ignore_unusual notify.muted",
        ),
        Section(
            "exit_codes", "Exit codes and log texts", "jobs/retries#exit-codes",
            "fail_on_text warn_on_text exit_codes.success exit_codes.warning exit_codes.nothing exit_codes.no_retry",
        ),
    )),
    Group("resources", "Nodes and resources", (
        Section(
            "where", "Placement", "jobs/placement",
            "target.nodes target.labels target.strategy target.every_node target.on_join target.on_boot autonomous",
        ),
        Section(
            "limits", "Limits", "jobs/resource-limits",
            "limits.memory_bytes limits.cpu_percent limits.processes limits.open_files limits.log_bytes "
            "limits.on_limit limits.files_bytes kill_grace_seconds nice ionice umask",
        ),
        Section(
            "retention", "Retention", "jobs/logs",
            "retention.runs retention.failures retention.days retention.bytes",
        ),
        Section(
            "container", "Container", "jobs/containers",
            "container.image container.command container.args container.use_entrypoint container.user "
            "container.volumes container.pull container.network container.network_name container.shm_size",
        ),
    )),
    Group("workflows", "Workflows and scheduling", (
        Section(
            "after", "Dependencies", "workflows/dependencies",
            "after after_mode",
        ),
        Section(
            "when", "Schedule options", "reference/schedules",
            "calendars start_at end_at jitter_seconds dst paused",
        ),
        Section(
            "misfire", "Missed runs", "reference/schedules#misfires",
            "misfire.policy misfire.window_seconds misfire.max_runs misfire.per_minute misfire.if_host_was_up",
        ),
        Section(
            "wait", "Waiting", "workflows/waiting",
            "wait_for wait_until wait_expired",
        ),
        Section(
            "business", "Business days", "workflows/business-days",
            "business_days.calendars business_days.week day_starts_at",
        ),
        Section(
            "rollout", "Fan-out and rollout", "workflows/fan-out",
            "for_each.items for_each.from rollout.first rollout.batch rollout.pause_seconds rollout.max_failures",
        ),
    )),
)  # fmt: skip
