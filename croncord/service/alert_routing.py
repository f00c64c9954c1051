"""Where job notifications go, according to a node's copy of the state."""

import shlex
from collections.abc import Iterator
from functools import partial
from types import MappingProxyType
from typing import Final, NamedTuple

from croncord.domain.model import Job, JobSpec
from croncord.domain.notifications.alert_gaps import missing_events, no_default_channel_text
from croncord.domain.notifications.model import NotifySettings
from croncord.domain.notifications.routing import channels_of, inherited_channels, kinds_of
from croncord.operations.job_plans import NO_ALERT
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visibility_key, visible_job_ids
from croncord.service.cache import size_of
from croncord.service.changed_jobs import ChangedJobs
from croncord.service.state_client import StateClient
from croncord.state.notifications.outbox import MUTES
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_SITUATIONS: Final = MappingProxyType(
    {
        "failure": "a run fails",
        "late": "the job is late",
        "too_long": "a run takes too long or misses its deadline",
    }
)
"""What goes unreported without each event that `missing_events` can return."""
_GAPS_BYTES_PER_JOB: Final = 100


class Recipients(NamedTuple):
    """A job's channels after defaults and routing rules, and the events that they receive."""

    channels: tuple[str, ...]
    events: tuple[str, ...]


def recipients(state: ClusterState, job: Job) -> Recipients:
    return Recipients(channels_of(job, state.notify_rule), kinds_of(job, state.notify_rule))


def inherited_as_seen(state: ClusterState, caller: Caller, job: Job) -> tuple[str, ...]:
    """Return a job's routed or default channels. Only its editors see them while they are unused."""
    is_unused = job.spec.notify.channels or job.spec.notify.muted
    if is_unused and not caller.may_job("edit", job.spec.tags):
        return ()
    return inherited_channels(job.name, job.spec.tags, state.notify_rule)


def event_warnings(
    state: ClusterState, caller: Caller, spec: JobSpec, old: Job | None
) -> Iterator[str]:
    """Yield a warning for each alert that saving `spec` over `old` would leave turned off."""
    mute = MUTES.of(state).get(old.id) if old else None
    if mute is not None and mute.until is None:
        return
    cause = "notify.on leaves out" if spec.notify.on else "the cluster's default events leave out"
    is_managed = caller.source_name or (old and old.id in MANAGED_JOBS.of(state))
    for event in missing_events(spec, state.notify_rule.on):
        advice = f", or run `croncord job edit {shlex.quote(spec.name)} --add-notify-on {event}`"
        if is_managed:  # `job edit` would be refused
            advice = ", in the repository" if spec.notify.on else ""
        yield f"{NO_ALERT} {_SITUATIONS[event]}, because {cause} `{event}`. Add it there{advice}."


class Coverage(NamedTuple):
    """The gaps in alerting. It names the caller's jobs, sorted, except those muted without end."""

    has_default_channel: bool
    failure_channels: frozenset[str]
    """The channels that receive the failures of any job."""
    without_channel: list[str]
    without_event: dict[str, list[str]]
    """By the event that they need but do not send."""

    @property
    def reports_failures(self) -> bool:
        return bool(self.failure_channels)

    @property
    def is_set_up(self) -> bool:
        return self.has_default_channel and self.reports_failures

    @property
    def no_default_channel_text(self) -> str:
        return no_default_channel_text(self.without_channel, len(self.without_channel))


async def alert_coverage(client: StateClient, caller: Caller) -> Coverage:
    """Read only the changed jobs, or all after a change of a mute or the notification settings."""
    state = client.state
    key = ("alert coverage", visibility_key(caller))
    # Not the table's digest, which changes with each alert that a mute withholds.
    muted = frozenset(job_id for job_id, it in MUTES.of(state).items() if it.until is None)
    stamp = state.definitions_stamp, state.notify_rule, muted
    found: Coverage | None = client.cache.find(key, stamp)
    if found is None:
        new = partial(_Gaps, client, state.notify_rule, muted)
        size = _GAPS_BYTES_PER_JOB * len(state.jobs)
        gaps = client.cache.get(("alert gaps",), (state.notify_rule, muted), new, size)
        await gaps.update()
        found = gaps.coverage(visible_job_ids(client.state, caller))
        client.cache.put(key, stamp, found, size_of(found))
    return found


class _Gaps:
    """The gaps of all jobs, while the notification settings and the mutes stay the same."""

    def __init__(self, client: StateClient, rule: NotifySettings, muted: frozenset[str]) -> None:
        self._rule = rule
        self._muted = muted
        self._changed = ChangedJobs(client)
        self._without_channel: dict[str, str] = {}
        """Names by job ID."""
        self._without_event: dict[str, dict[str, str]] = {it: {} for it in _SITUATIONS}
        self._own_failure_channels: dict[str, tuple[str, ...]] = {}

    async def update(self) -> None:
        async for job_id, job in self._changed.each():
            self._own_failure_channels.pop(job_id, None)
            for names in (self._without_channel, *self._without_event.values()):
                names.pop(job_id, None)
            if job is not None:
                self._add(job)

    def _add(self, job: Job) -> None:
        rule = self._rule
        notify = job.spec.notify
        if (notify.channels or notify.on) and "failure" in kinds_of(job, rule):
            self._own_failure_channels[job.id] = channels_of(job, rule)
        if notify.muted or job.id in self._muted:
            return
        if not (rule.channels or channels_of(job, rule)):
            self._without_channel[job.id] = job.name
        for event in missing_events(job.spec, rule.on):
            self._without_event[event][job.id] = job.name

    def coverage(self, job_ids: frozenset[str] | None) -> Coverage:
        """Name only these jobs, or all jobs for None."""

        def names(jobs: dict[str, str]) -> list[str]:
            if job_ids is None:
                return sorted(jobs.values())
            return sorted([jobs[it] for it in job_ids.intersection(jobs)])

        rule = self._rule
        channels = frozenset[str]().union(*self._own_failure_channels.values())
        if "failure" in rule.on:
            channels = channels.union(rule.channels, *(it.channels for it in rule.routes))
        by_event = {it: found for it, jobs in self._without_event.items() if (found := names(jobs))}
        return Coverage(bool(rule.channels), channels, names(self._without_channel), by_event)
