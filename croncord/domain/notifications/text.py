"""Rendering of notifications as text, and as the JSON payload for webhooks and commands."""

import re
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from types import MappingProxyType
from typing import Any, NamedTuple

from msgspec.structs import asdict

from croncord.domain.notifications.alert_rules import alerts_once
from croncord.domain.notifications.late_results import (
    KINDS_WITH_LOGS,
    as_notification,
    omitted_runs,
)
from croncord.domain.notifications.model import (
    AUTONOMOUS,
    KEEP_ALIVE,
    MISSING_ENTRIES,
    MISSING_ENTRY,
    RESOLVING_KINDS,
    Kind,
    LateResult,
    Notification,
    ProblemChange,
)
from croncord.domain.notifications.outage_text import outage_headline, outage_lines
from croncord.domain.notifications.problem_text import (
    CATCH_UP_ADVICE,
    TIMED_OUT,
    Timeouts,
    has_bad_news,
    headline_prefix,
    is_summary,
    lead_lines,
    limit_words,
    other_problems,
    problem_lines,
    summary_headline,
)
from croncord.domain.reasons import REASONS, lost_cause, reason_words
from croncord.domain.runs.explanation import span
from croncord.domain.runs.failure_cause import error_of
from croncord.domain.runs.gates import GATES, Source
from croncord.domain.runs.status import state_words
from croncord.text.ansi import readable
from croncord.text.format import plural
from croncord.text.timestamps import iso_utc

CUT_MARK = "[earlier output is omitted; see the run's logs]\n"
COMBINED = "combined"
"""As `Notification.reason`: it counts several routine notifications, and `detail` is its text."""
_DESCRIPTION_CHARACTERS = 300
_PAGE_OF_KIND = {
    "channel": "/settings/notifications#channels",
    "nodes": "/nodes",
    "source": "/sources",
    "calendar": "/calendars",
}
"""Where a message leads if all its problems have this kind."""
GIVEN_UP_SUMMARY = "had failed, and that work was given up"
_ENDED = {
    "deleted": "was deleted",
    "resumed": "was resumed",
    "closed": "no longer has an open alert",
    "nothing_to_do": "had nothing to do, and no longer has an open alert",
}
"""By `Notification.reason`: how an alert ended without a success."""
_HOW = {"failed": "failed", "timed_out": TIMED_OUT}
_IN_BACKLOG = {
    "failure": "failed",
    "lost": "were lost",
    "warning": "had a warning",
    "output": "printed output",
    "success": "succeeded",
}
_RUN_OF = {
    "manual": "manual run",
    "delayed": "delayed run",
    "webhook": "webhook run",
    "pausable_webhook": "webhook run",
    "dependency": "workflow step",
    "backfill": "backfill run",
    "backfill_step": "backfill step",
    "rerun": "rerun",
    "ping": "ping",
}
"""By `Notification.source`; all others are scheduled runs."""
_BROADCAST_MENTION = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)
"""Mentions that notify a whole channel in chats that do not require `<!channel>`."""


class JobFacts(NamedTuple):
    """What a message takes from the job's definition at the time of sending."""

    owner: str = ""
    description: str = ""
    zone: tzinfo = UTC
    timeouts: Timeouts = MappingProxyType({})
    hint: str = ""
    """What to do if the failure is the job's normal result."""


_NO_FACTS = JobFacts()


def headline(notification: Notification, facts: JobFacts = _NO_FACTS) -> str:
    """Return one sentence without a final period, suitable as an email subject."""
    main = _main_headline(notification, facts)
    return headline_prefix(notification) + main + other_problems(notification)


def _is_written_out(notification: Notification) -> bool:
    return notification.kind == "report" or notification.reason == COMBINED


def _main_headline(notification: Notification, facts: JobFacts) -> str:
    if _is_written_out(notification):
        return " ".join(notification.detail.partition("\n")[0].split())
    if is_summary(notification):
        return " ".join(summary_headline(notification, facts.timeouts).split())
    if notification.outage is not None:
        return outage_headline(notification, notification.outage)
    if problem := notification.cluster_problem:
        return " ".join(f"{problem.name} {problem.summary}".split())
    if notification.adoption:
        return _adoption_headline(notification)
    job = notification.job or "a job"
    zone = facts.zone
    ended = _ENDED.get(notification.reason)
    if notification.detail:
        fetching = "cannot be fetched from its URL"
    else:
        fetching = ended or "can be fetched from its URL again"
    sentences = {
        "failure": f"{job} {_HOW.get(notification.state, 'failed')}{_ending(notification, facts)}{_streak(notification)}",
        "recovery": f"{job} {_how_it_ended(notification)}{_still(notification)}",
        "output": f"output of {job}" + (f" on {notification.node}" if notification.node else ""),
        "success": f"{job} {state_words('succeeded', notification.reason)}{_still(notification)}",
        "warning": f"{job} succeeded with a warning{_ending(notification, facts) if notification.exit_code else ''}",
        "missed": _missed(job, notification)
        + (f", and {notification.more} more" if notification.more else ""),
        "lost": _lost(job, notification, zone),
        "late": f"{job} is late: no successful run{_since(notification, zone)}",
        "too_long": _deadline(job, notification, zone)
        or f"{job} is taking too long: it has been running{_for(notification, zone)}",
        "approval": f"a run of {job} is waiting for approval",
        "unusual": f"unusual run of {job}: {notification.detail}",
        "no_quorum": f"{notification.node} has lost quorum and cannot start runs",
        "quorum": f"{notification.node} has regained quorum",
        "delayed": f"the cluster has repeatedly delayed or skipped scheduled runs{_since(notification, zone)}",
        "on_time": "the cluster starts scheduled runs on time again",
        "clock": f"the clock of {notification.node} was set back: upcoming runs were rescheduled",
        "calendar": f"the calendar {notification.calendar} {fetching}",
        "source_failure": f"the git source {notification.git_source} cannot be synced",
        "source_recovery": f"the git source {notification.git_source} {ended or 'recovered'}",
        "source_warning": f"the git source {notification.git_source} undid a manual change",
        "test": "this is a test notification",
    }
    # The work of the run that ends an alert is not the work that was given up.
    names_work = notification.kind != "recovery" or not notification.is_given_up
    work = f": {notification.work}" if notification.work and names_work else ""
    has_paused = notification.is_paused and notification.kind in ("failure", "lost")
    paused = ", and is now paused" if has_paused else ""
    return " ".join(f"{sentences[notification.kind]}{paused}{work}".split())


def text(notification: Notification, link: str = "", facts: JobFacts = _NO_FACTS) -> str:
    """Return the whole notification as plain text."""
    lines = circumstances(notification, facts)
    return plain_text(
        notification.kind, headline(notification, facts), lines, link, output(notification, facts)
    )


def plain_text(kind: Kind, head: str, lines: Sequence[str], link: str, logs: str) -> str:
    parts = [f"CronCord: {head}.", *lines]
    if link:
        parts.append(link)
    if logs:
        parts += ["", "Output:" if kind == "output" else "Last lines of the logs:", logs]
    return readable("\n".join(parts))


def circumstances(notification: Notification, facts: JobFacts = _NO_FACTS) -> list[str]:
    """Return the lines other than the headline, the link and the log excerpt."""
    lines = [] if is_summary(notification) else _event_lines(notification, facts)
    others = (
        *lead_lines(notification),
        *_missed_alert_lines(notification),
        *_autonomy_lines(notification),
        *job_lines(notification, facts),
        *problem_lines(notification, facts.timeouts),
    )
    return [*lines, *map(readable, others)]


def needs_action(notification: Notification) -> bool:
    if notification.problems:
        return has_bad_news(notification)
    return notification.kind not in (*RESOLVING_KINDS, "output")


def job_lines(notification: Notification, facts: JobFacts) -> list[str]:
    lines = []
    if notification.is_paused and notification.kind != "output":
        lines.append(f"To resume it, run: croncord job resume {shlex.quote(notification.job)}")
    # An approval request lists only what is to be approved.
    if needs_action(notification) and notification.kind != "approval":
        named = {"Owner": _brief(facts.owner), "Description": _brief(facts.description)}
        lines += [f"{title}: {words}" for title, words in named.items() if words]
    return lines


def _brief(words: str) -> str:
    """Return one line, cut between words so that it has no broken URL."""
    line = " ".join(words.split())
    if len(line) <= _DESCRIPTION_CHARACTERS:
        return line
    return line[:_DESCRIPTION_CHARACTERS].rsplit(" ", 1)[0] + " …"


def _event_lines(notification: Notification, facts: JobFacts) -> list[str]:
    if _is_written_out(notification):
        return readable(notification.detail).split("\n")[1:]
    if notification.outage is not None:
        return [readable(line) for line in outage_lines(notification, notification.outage)]
    if (problem := notification.cluster_problem) and notification.kind == "cluster_problem":
        return [readable(it) for it in (problem.detail, problem.advice) if it]
    if notification.reason == KEEP_ALIVE:
        return ["No action is needed. Microsoft can turn off a workflow that is idle for 90 days."]
    if notification.adoption:
        return [readable(f"{notification.detail[:1].upper()}{notification.detail[1:]}.")]
    return _other_event_lines(notification, facts)


def _other_event_lines(notification: Notification, facts: JobFacts) -> list[str]:
    lines = _result_lines(notification, facts)
    zone = facts.zone
    if notification.nominal_time is not None:
        where = f" on {notification.node}" if notification.node else ""
        attempt = f", attempt {max(1, notification.attempt)}" if notification.run_id else ""
        lines.append(f"Scheduled for {_clock(notification.nominal_time, zone)}{where}{attempt}.")
    if facts.hint:
        lines.append(facts.hint)
    if _is_repeating_skip(notification):
        lines.append("Further skips like this one are not reported until the job succeeds again.")
    if notification.kind == "missed" and notification.reason == "no_quorum":
        lines.append(CATCH_UP_ADVICE)
    if notification.kind == "missed" and notification.reason == "dependency_failed":
        lines.append(f"To start it, run: croncord problem rerun {shlex.quote(notification.job)}")
    if notification.kind == "delayed":
        lines.append("Run `croncord doctor` for advice.")
    if notification.kind == "approval":
        lines += notification.detail.split("\n")
    elif notification.detail and notification.kind == "test":
        lines.append(f"Sent by {notification.detail}.")
    elif notification.detail and notification.kind != "unusual":
        lines.append(notification.detail)
    return [readable(line) for line in lines]


def _result_lines(notification: Notification, facts: JobFacts) -> list[str]:
    if notification.kind == "output":
        return [f"Result: {notification.state.replace('_', ' ')}{_ending(notification, facts)}."]
    if notification.kind == "recovery" and notification.since is not None:
        return [f"The problem ended after {_passed(notification.since, notification)}."]
    error = error_of(notification)
    return [f"Cause: {error}"] if error and error not in notification.detail else []


def output(notification: Notification, facts: JobFacts = _NO_FACTS) -> str:
    """Return the log excerpt for people. They need none that only repeats the cause."""
    logs = log_excerpt(notification, facts)
    is_cause = notification.kind != "output" and logs.split() == error_of(notification).split()
    return "" if is_cause else logs


def log_excerpt(notification: Notification, facts: JobFacts = _NO_FACTS) -> str:
    """Return the log excerpt if the event has one, without control sequences.

    A backlog has a section for each distinct result, in the order in which they began.
    """
    if notification.kind not in KINDS_WITH_LOGS:
        return ""
    if not notification.other_results:
        return readable(notification.excerpt.rstrip())
    sections = [
        _section(as_notification(notification, it), _runs_of(it, facts.zone), facts)
        for it in sorted(notification.other_results, key=lambda it: it.first_time)
    ]
    repeats = f" and {notification.repeats} more" if notification.repeats else ""
    return "\n".join([*sections, _section(notification, f"the last run{repeats}", facts)])


def _runs_of(result: LateResult, zone: tzinfo) -> str:
    first = _clock(result.first_time, zone)
    if result.runs == 1:
        return first
    return f"{result.runs} runs from {first} to {_clock(result.last_time, zone)}"


def _section(event: Notification, runs: str, facts: JobFacts) -> str:
    logs = readable(event.excerpt.rstrip())
    error = error_of(event)
    result = f"{event.state.replace('_', ' ')}{_ending(event, facts)}"
    lines = [f"--- {runs} on {event.node}: {result}", readable(event.detail)]
    if error not in logs and error not in event.detail:
        lines.append(f"Cause: {error}")
    return "\n".join(filter(None, (*lines, logs)))


def link_to(url: str, notification: Notification) -> str:
    """Return the URL of the run's page, that of the subject, or the overview."""
    path = _path(notification)
    return url.rstrip("/") + path if url and path and notification.reason != "deleted" else ""


def _path(notification: Notification) -> str:
    if notification.outage is not None:
        return "/nodes"
    if notification.git_source:
        return f"/sources/{notification.git_source}"
    if notification.adoption and not notification.job_id:
        return f"/discover?node={notification.node}"
    if len({it.job_id for it in notification.problems if it.status == "new" and it.job_id}) > 1:
        return "/"  # one run's page could not repair the other jobs
    has_no_record_yet = notification.state == "running" and not notification.node  # an external run
    if notification.run_id and not has_no_record_yet:
        return f"/runs/{notification.run_id}"
    if notification.job_id:
        return f"/jobs/{notification.job_id}"
    if notification.reason == COMBINED:
        return "/runs"
    pages = {_PAGE_OF_KIND.get(it.key.partition("/")[0], "/") for it in notification.problems}
    return "/" if notification.cluster_problem or len(pages) > 1 else next(iter(pages), "")


def payload(
    delivery_id: str,
    notification: Notification,
    *,
    cluster_id: str,
    url: str,
    facts: JobFacts = _NO_FACTS,
) -> dict[str, Any]:
    """Return the default webhook payload.

    `text` is for Slack-compatible incoming webhooks. It is escaped for Slack, and mentions such as
    `@channel` are disabled so that a job's logs cannot notify a whole channel. The other fields are
    for programs. `id` stays the same if a notification is delivered twice.
    """
    link = link_to(url, notification)
    job = None
    run = None
    if notification.job_id:
        job = {
            "id": notification.job_id,
            "name": notification.job,
            "failures_in_a_row": notification.failures,
            "owner": facts.owner,
            "description": _brief(facts.description),
            "is_auto_paused": notification.is_paused,
        }
    if notification.run_id:
        run = {
            "id": notification.run_id,
            "state": notification.state,
            "reason": notification.reason or None,
            "node": notification.node or None,
            "attempt": notification.attempt,
            "nominal_time": _iso(notification.nominal_time),
            "business_date": notification.business_date and str(notification.business_date),
            "exit_code": notification.exit_code,
            "signal": notification.signal,
            "detail": notification.detail,
            "error": error_of(notification),
            "excerpt": notification.excerpt,
        }
    body: dict[str, Any] = {
        "text": slack_escaped(text(notification, link, facts)),
        "id": delivery_id,
        "event": notification.kind,
        "at": iso_utc(notification.at),
        "cluster_id": cluster_id,
        "node": notification.node or None,
        "job": job,
        "run": run,
        "since": None if notification.kind == "recovery" else _iso(notification.since),
        "problem_since": _iso(notification.since or notification.open_since),
        "end_reason": _end_reason(notification),
        "problems": [_problem_json(it) for it in notification.problems],
        "problem_counts": notification.problem_counts,
        "more": notification.more,
        "link": link or None,
    }
    if notification.other_results:
        body["other_results"] = [
            _result_json(notification, it) for it in notification.other_results
        ]
    if notification.outage is not None:
        body["outage"] = asdict(notification.outage) | {"still_down": notification.still}
    if notification.cluster_problem is not None:
        body["problem_key"] = notification.cluster_problem.key
    return body


def _end_reason(notification: Notification) -> str | None:
    if notification.is_given_up:
        return "given_up"
    return notification.reason if notification.reason in _ENDED else None


def _result_json(notification: Notification, result: LateResult) -> dict[str, Any]:
    return asdict(result) | {
        "first_time": iso_utc(result.first_time),
        "last_time": iso_utc(result.last_time),
        "reason": result.reason or None,
        "error": error_of(as_notification(notification, result)),
    }


def _problem_json(change: ProblemChange) -> dict[str, Any]:
    """Late failures are only in the text."""
    hidden = ("change", "late_failures")
    fields = {name: value for name, value in asdict(change).items() if name not in hidden}
    return fields | {"since": _iso(change.since), "ended_at": _iso(change.ended_at)}


def disable_mentions(words: str) -> str:
    """Disable `@channel` and similar mentions by inserting a zero-width space."""
    return _BROADCAST_MENTION.sub("@\u200b", words)


def slack_escaped(words: str) -> str:
    """Escape text so that Slack displays it literally."""
    return disable_mentions(words).replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def _iso(instant: datetime | None) -> str | None:
    return None if instant is None else iso_utc(instant)


def _clock(instant: datetime, zone: tzinfo) -> str:
    return f"{instant.astimezone(zone):%Y-%m-%d %H:%M:%S %Z}"


def _passed(start: datetime, notification: Notification) -> str:
    return span(max(0, int((notification.at - start).total_seconds())))


def is_about_abandoned_entry(notification: Notification) -> bool:
    """Whether it is about a disabled entry without a job, whose record has the entry's ID as key."""
    return notification.reason == "conflict" and notification.adoption.startswith(
        f"{notification.node}:"
    )


def _adoption_headline(notification: Notification) -> str:
    subject = notification.job or "an entry"
    is_open = notification.kind == "adoption_problem"
    if is_about_abandoned_entry(notification):
        how = "is disabled, and no job runs it" if is_open else "no longer needs a job"
        return f"the entry {notification.adoption} {how}"
    if notification.reason == MISSING_ENTRIES and is_open:
        return f"all adopted entries of {notification.node} are missing, such as that of {subject}"
    is_changed = notification.reason in ("changed", MISSING_ENTRY, MISSING_ENTRIES)
    if is_changed and is_open:
        return f"{subject} no longer matches its entry on {notification.node}"
    if is_changed:
        return f"the change to the entry of {subject} on {notification.node} is resolved"
    if notification.reason == "conflict":
        how = "is in conflict" if is_open else "is no longer in conflict"
        return f"{subject} {how} with cron or systemd on {notification.node}"
    how = "has not finished" if is_open else "has ended"
    return f"the handover of {subject} on {notification.node} {how}"


def _ending(notification: Notification, facts: JobFacts) -> str:
    if notification.state == "timed_out":  # the signal is only how CronCord has ended it
        return limit_words(facts.timeouts, notification.job_id)
    if notification.signal is not None:
        return f" (signal {notification.signal})"
    if notification.exit_code:
        return f" (exit code {notification.exit_code})"
    return _because(notification)


def _streak(notification: Notification) -> str:
    if notification.unsuccessful_runs:
        return f", with no success in {notification.unsuccessful_runs} runs of the same work"
    return f", {notification.failures} times in a row" if notification.failures > 1 else ""


def _because(notification: Notification) -> str:
    cause = lost_cause(notification) or reason_words(notification.reason)
    return f" ({cause})" if cause else ""


def _lost(job: str, notification: Notification, zone: tzinfo) -> str:
    if notification.reason == "unreported" and notification.since:
        silence = f"{notification.node} has not reported this job{_since(notification, zone)}"
        return f"{job} has no result: {silence} and may still run it"
    if cause := lost_cause(notification):
        return f"{job} lost a run: {cause}, so the result is unknown"
    return f"{job} lost a run: its result is unknown"


def _missed_alert_lines(notification: Notification) -> list[str]:
    since = notification.open_since
    if since is None or notification.at - since < timedelta(minutes=1):
        return []
    return [f"The problem began {_passed(since, notification)} ago, and is still open."]


def _autonomy_lines(notification: Notification) -> list[str]:
    if notification.reason == AUTONOMOUS and notification.kind in ("node_down", "no_quorum"):
        return ["Autonomous jobs continue on nodes that are still running, and are reported later."]
    if notification.more and (what := _IN_BACKLOG.get(notification.kind)):
        total = f"{notification.more + 1} runs that were reported late {what}."
        return [f"{total} {_backlog_contents(notification)}"]
    return []


def _backlog_contents(notification: Notification) -> str:
    omitted = omitted_runs(notification)
    command = f"croncord run list --job {shlex.quote(notification.job)}"
    if omitted == notification.more:
        return f"This is the last one; for the {plural(omitted, 'other')}, run: {command}"
    if omitted:
        return f"This message leaves out {omitted} of them; to list all, run: {command}"
    if notification.other_results:
        return "This message has each distinct result."
    return "All had the same result."


def _missed(job: str, notification: Notification) -> str:
    run = _RUN_OF.get(notification.source, "scheduled run")
    if notification.state not in ("skipped", "killed"):
        return f"{job} missed a {run}{_because(notification)}"
    dropped = f"a {run} of {job} was {notification.state}"
    info = REASONS.get(notification.reason)
    if info and info.dropped_because:
        return f"{dropped} because {info.dropped_because}"
    return dropped + _because(notification)


def _is_repeating_skip(notification: Notification) -> bool:
    if notification.kind != "missed" or notification.state != "skipped" or not notification.source:
        return False
    return alerts_once(GATES[Source(notification.source)], notification.reason)


def _how_it_ended(recovery: Notification) -> str:
    return GIVEN_UP_SUMMARY if recovery.is_given_up else _ENDED.get(recovery.reason, "recovered")


def _still(notification: Notification) -> str:
    if notification.is_paused:
        return ", but is still paused"
    if notification.open_failures:
        return f", but still has {plural(notification.open_failures, 'open failure')}"
    if notification.leaves_alert_open and notification.reason == "nothing_to_do":
        return ", and still has an open alert"
    if notification.leaves_alert_open:
        return ", but still has an open alert about another run"
    if not notification.still:
        return ""
    others = "another node" if notification.still == 1 else f"{notification.still} other nodes"
    return f" on {notification.node}, but still has an open alert on {others}"


def _since(notification: Notification, zone: tzinfo) -> str:
    return f" since {_clock(notification.since, zone)}" if notification.since else ""


def _deadline(job: str, notification: Notification, zone: tzinfo) -> str:
    if notification.must_end_by is None:
        return ""
    how = "missed" if notification.at >= notification.must_end_by else "is likely to miss"
    more = f", and {notification.more} more before it" if notification.more else ""
    return f"{job} {how} its deadline of {_clock(notification.must_end_by, zone)}{more}"


def _for(notification: Notification, zone: tzinfo) -> str:
    """Describe the time since the scheduled time; a notification has no claim time."""
    if notification.nominal_time is None:
        return ""
    return f" since {_clock(notification.nominal_time, zone)} ({_passed(notification.nominal_time, notification)})"
