"""Routes to channels what cron sent by email. A host only names the recipients."""

from datetime import UTC, datetime

from msgspec.structs import replace

from croncord.domain.model import Job, JobSpec
from croncord.domain.notifications.model import CHANNELS_LISTED_MAX, INCIDENT_TOOLS, Channel
from croncord.features.discovery.messages import Difference, Draft
from croncord.features.discovery.selection import Selected
from croncord.service.alert_routing import Recipients, recipients
from croncord.state.state import ClusterState


def with_cron_mail(state: ClusterState, spec: JobSpec, draft: Draft, node: str) -> JobSpec:
    """Add the event `output` and the recipients' email channels, unless a user chose others.

    A line with cronie's `-n` does not get `output`. An email channel is added only for a recipient
    that the job's usual channels do not reach, and not if it has other addresses too.
    """
    notify = spec.notify
    # A host must not direct the output of a job that has secrets or runs elsewhere.
    if not draft.mail_to or notify.muted or spec.secrets or spec.target.nodes != (node,):
        return spec
    channels, events = _routing(state, spec)
    needs_output = draft.mail_about != "failure" and "output" not in events
    if needs_output and not notify.on:
        notify = replace(notify, on=(*events, "output"))
    if not notify.channels:
        wanted = _wanted(draft, node)
        missing = wanted - _reached(state, channels, node)
        for name, channel in sorted(state.channels.items()):
            own = _addresses(channel, node)
            if own & missing and own <= wanted and len(channels) < CHANNELS_LISTED_MAX:
                channels, missing = (*channels, name), missing - own
                notify = replace(notify, channels=channels)
    return replace(spec, notify=notify)


def explain_alerts(
    state: ClusterState, spec: JobSpec, draft: Draft, node: str, item: Selected
) -> None:
    """Add to a preview who is notified, and who no longer is."""
    channels, events = _routing(state, spec)
    if draft.mail_to and draft.mail_about != "shell_errors":
        is_output = draft.mail_about == "output"
        working = tuple(it for it in channels if _delivers(state, it, is_output=is_output))
        getting = working if draft.mail_about in events else ()
        change = (
            f"cron emails {'any output' if is_output else 'failures'} to {draft.mail_to}; "
            f"the job sends that to {', '.join(getting) or 'no channel'}"
        )
        missing = _wanted(draft, node) - _reached(state, getting, node)
        # No channel can reach a local mailbox, so any channel replaces it.
        if missing and not (draft.is_mail_local and getting):
            step = _next_step(state, draft, missing, has_event=draft.mail_about in events)
            item.differences.append(Difference(kind="mail", text=f"{change}; {step}"))
        else:
            item.notes.append(change)
    if channels and "failure" in events:
        item.notes.append(f"failures are reported to {', '.join(channels)}")
    else:
        item.warnings.append(
            "nobody is notified of failures until you set up a notification channel"
        )


def _next_step(state: ClusterState, draft: Draft, missing: set[str], *, has_event: bool) -> str:
    if not has_event:
        return f"to keep the email, add `{draft.mail_about}` to the job's notify.on"
    if draft.is_mail_local:
        return (
            "it is then only in the run's logs; to have it sent, first create an email or chat "
            "channel with `croncord notification set-channel NAME KIND --default`"
        )
    steps = []
    if not all("@" in it for it in missing):
        steps.append("set MAILTO to the full email addresses that get it")
    if not state.notify_rule.smtp.host:
        steps.append("run `croncord notification settings --smtp-host HOST --smtp-sender ADDRESS`")
    return (
        f"to reach {', '.join(sorted(missing))}, first {''.join(f'{it}, then ' for it in steps)}"
        "create a channel with `croncord notification set-channel NAME email --to ADDRESS`"
    )


def _routing(state: ClusterState, spec: JobSpec) -> Recipients:
    never = datetime.min.replace(tzinfo=UTC)
    job = Job(
        id="",
        version=0,
        spec=spec,
        created_at=never,
        updated_at=never,
        updated_by="",
        anchor=never,
        next_due=None,
    )
    return recipients(state, job)


def _delivers(state: ClusterState, name: str, *, is_output: bool) -> bool:
    channel = state.channels.get(name)
    if channel is None or (is_output and channel.kind in INCIDENT_TOOLS):
        return False
    return channel.kind != "email" or bool(state.notify_rule.smtp.host)


def _wanted(draft: Draft, node: str) -> set[str]:
    return {_plain(it, node) for it in draft.mail_to.replace(",", " ").split()}


def _reached(state: ClusterState, names: tuple[str, ...], node: str) -> set[str]:
    channels = filter(None, map(state.channels.get, names))
    return {address for it in channels for address in _addresses(it, node)}


def _addresses(channel: Channel, node: str) -> set[str]:
    return {_plain(it, node) for it in channel.to}


def _plain(address: str, node: str) -> str:
    """Make `root@web1` equal to `root` on that node."""
    return address.lower().removesuffix(f"@{node.lower()}")
