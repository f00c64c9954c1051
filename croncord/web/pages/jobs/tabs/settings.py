"""The tab with a job's script, settings and versions."""

from typing import Any, Final

import msgspec
from markupsafe import Markup
from msgspec.structs import replace

from croncord.domain.jobs import field_table
from croncord.domain.jobs.imported_lines import own_script
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.placement import matches
from croncord.operations.jobs import JobAnswer, JobRef
from croncord.service import Caller, Services
from croncord.service.alert_routing import recipients
from croncord.service.auth.redaction import redact_job
from croncord.service.auth.visibility import sees_all, visibility_key
from croncord.service.lookup import external_secrets, find_job
from croncord.state.cluster.job_users import implied_user
from croncord.state.sources.managed_jobs import VERSION_COMMITS
from croncord.state.state import ClusterState
from croncord.web.pages.jobs.diff import comparison_of
from croncord.web.pages.jobs.tabs.policies import policies
from croncord.web.pages.kept import Inputs, KeptTemplates
from croncord.web.query import job_path

# fmt: off
_SHOWN_SEPARATELY: Final = (
    "name", "description", "tags", "owner", "paused", "script",
    "schedule", "timezone", "dst", "calendars", "business_days.calendars", "start_at", "end_at",
    "target.nodes", "target.labels", "target.strategy", "target.every_node",
    "timeout_seconds", "overlap", "misfire.policy", "misfire.window_seconds", "locks",
    "retries.count", "retries.delay_seconds", "after", "after_mode", "wait_for",
    "expect_within_seconds", "notify.muted", "notify.channels", "notify.on", "notify.too_long_seconds",
    "user", "working_directory", "environment", "parameters", "secrets",
    "container.image", "container.command", "container.volumes", "container.pull",
    "container.network", "container.args", "container.use_entrypoint", "container.user",
    "container.network_name", "container.shm_size",
)
# fmt: on


async def settings(
    services: Services, caller: Caller, job: JobAnswer, kept: KeptTemplates
) -> dict[str, Any]:
    """Return the context of `job_settings.html`."""
    state = services.replica.state
    stored = find_job(state, caller, job.id)
    return {
        "script": _script(state, caller, stored) if job.version == stored.version else job.script,
        "drift": job.managed_by and comparison_of(job.managed_by.diff),
        "policies": policies(job),
        "other_settings": field_table.unusual(msgspec.to_builtins(job), but=_SHOWN_SEPARATELY),
        "recipients": recipients(state, stored),
        "default_user": _default_user(services, stored.spec),
        "external_secrets": external_secrets(state, job.secrets),
        "versions": await _versions(services, caller, job, kept),
    }


def _script(state: ClusterState, caller: Caller, job: Job) -> str:
    """Mask last, because `own_script` compares the script with the imported line."""
    own = replace(job, spec=replace(job.spec, script=own_script(job.spec)))
    return redact_job(state, caller, own).spec.script


async def _versions(
    services: Services, caller: Caller, job: JobAnswer, kept: KeptTemplates
) -> Markup:
    state = services.replica.state
    page = job_path(job.name, job.id)

    async def inputs() -> Inputs:
        found = await services.jobs.versions(caller, JobRef(job=job.id))
        return {"at": page, "versions": found.items}

    # The changes that a limited user sees depend on the tags of the job's upstream jobs.
    upstream = None if sees_all(caller) else state.definitions_digest
    commits = VERSION_COMMITS.of(state).stamp(job.id)
    stamp = (page, state.versions.stamp(job.id), commits, upstream)
    return await kept.by_stamp("job_versions.html", (job.id, visibility_key(caller)), stamp, inputs)


def _default_user(services: Services, spec: JobSpec) -> str:
    """Describe the user of a job without `user`, from the nodes that it can run on."""
    if spec.container.user:
        return f"{spec.container.user} (in the image)"
    client = services.state_client
    users = set()
    for report in client.node_reports():
        node = client.state.nodes.get(report.vitals.name)
        if node and report.vitals.daemon_user and matches(spec.target, node):
            users.add(implied_user(client.state, node.name) or report.vitals.daemon_user)
    if spec.container.image and not spec.container.reaches_host:
        return "the image's user"
    if not users:
        return "the default user"
    return f"{' or '.join(sorted(users))} (the default user)"
