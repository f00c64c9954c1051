"""Rendering of notifications as text, and as the JSON payload for webhooks and commands."""

import re
import shlex
from datetime import UTC, datetime, tzinfo
from typing import Any, NamedTuple

from msgspec.structs import asdict

from croncord.domain.notifications.alert_rules import alerts_once
from croncord.domain.notifications.model import AUTONOMOUS, RESOLVING_KINDS, Notice, ProblemChange
from croncord.domain.notifications.outage_text import outage_headline, outage_lines
from croncord.domain.notifications.problem_text import (
    CATCH_UP_ADVICE,
    is_summary,
    other_problems,
    problem_lines,
    summary_headline,
)
from croncord.domain.reasons import REASONS, reason_words
from croncord.domain.runs.explanation import span
from croncord.domain.runs.failure_cause import error_of
from croncord.domain.runs.gates import GATES, Source
from croncord.domain.runs.status import state_words
from croncord.text.ansi import readable
from croncord.text.format import plural
from croncord.text.timestamps import iso_utc

CUT_MARK = "[earlier output is omitted; see the run's logs]\n"
_DESCRIPTION_CHARACTERS = 300
_PAGE_OF_KIND = {
    "channel": "/settings/notifications#channels",
    "nodes": "/nodes",
    "source": "/sources",
    "calendar": "/calendars",
}
"""Where a message leads if all its problems have this kind."""
_ENDED = {
    "deleted": "was deleted",
    "resumed": "was resumed",
    "closed": "no longer has an open alert",
}
"""By `Notice.reason`: how an alert ended without a success."""
_HOW = {"failed": "failed", "timed_out": "timed out"}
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
"""By `Notice.source`; all others are scheduled runs."""
_BROADCAST_MENTION = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)
"""Mentions that notify a whole channel in chats that do not require `<!channel>`."""


class JobFacts(NamedTuple):
    """What a message takes from the job's definition at the time of sending."""

    owner: str = ""
    description: str = ""
    zone: tzinfo = UTC


_NO_FACTS = JobFacts()


def headline(notice: Notice, facts: JobFacts = _NO_FACTS) -> str:
    """Return one sentence without a final period, suitable as an email subject."""
    return _main_headline(notice, facts) + other_problems(notice)


def _main_headline(notice: Notice, facts: JobFacts) -> str:
    if is_summary(notice):
        return " ".join(summary_headline(notice).split())
    if notice.outage is not None:
        return outage_headline(notice, notice.outage)
    if problem := notice.cluster_problem:
        return " ".join(f"{problem.name} {problem.summary}".split())
    if notice.adoption:
        return _adoption_headline(notice)
    job, zone, ended = notice.job or "a job", facts.zone, _ENDED.get(notice.reason)
    sentences = {
        "failure": f"{job} {_HOW.get(notice.state, 'failed')}{_ending(notice)}{_streak(notice)}",
        "recovery": f"{job} {ended or 'recovered'}{_still(notice)}",
        "output": f"output of {job}" + (f" on {notice.node}" if notice.node else ""),
        "success": f"{job} {state_words('succeeded', notice.reason)}{_still(notice)}",
        "warning": f"{job} succeeded with a warning{_ending(notice) if notice.exit_code else ''}",
        "missed": _missed(job, notice) + (f", and {notice.more} more" if notice.more else ""),
        "lost": _lost(job, notice, zone),
        "late": f"{job} is late: no successful run{_since(notice, zone)}",
        "too_long": _deadline(job, notice, zone)
        or f"{job} is taking too long: it has been running{_for(notice, zone)}",
        "approval": f"a run of {job} is waiting for approval",
        "unusual": f"unusual run of {job}: {notice.detail}",
        "no_quorum": f"{notice.node} has lost quorum and cannot start runs",
        "quorum": f"{notice.node} has regained quorum",
        "delayed": f"the cluster has repeatedly delayed or skipped scheduled runs{_since(notice, zone)}",
        "on_time": "the cluster starts scheduled runs on time again",
        "clock": f"the clock of {notice.node} was set back: upcoming runs were rescheduled",
        "calendar": f"the calendar {notice.calendar} "
        + (
            "cannot be fetched from its URL"
            if notice.detail
            else ended or "can be fetched from its URL again"
        ),
        "source_failure": f"the git source {notice.git_source} cannot be synced",
        "source_recovery": f"the git source {notice.git_source} {ended or 'recovered'}",
        "source_warning": f"the git source {notice.git_source} undid a manual change",
        "report": notice.detail.partition("\n")[0],
        "test": "this is a test notification",
    }
    work = f": {notice.work}" if notice.work else ""
    paused = (
        ", and is now paused" if notice.is_paused and notice.kind in ("failure", "lost") else ""
    )
    return " ".join(f"{sentences[notice.kind]}{paused}{work}".split())


def text(notice: Notice, link: str = "", facts: JobFacts = _NO_FACTS) -> str:
    """Return the whole notification as plain text."""
    lines = [f"CronCord: {headline(notice, facts)}.", *circumstances(notice, facts)]
    if link:
        lines.append(link)
    if excerpt_text := output(notice):
        lines += [
            "",
            "Output:" if notice.kind == "output" else "Last lines of the logs:",
            excerpt_text,
        ]
    return readable("\n".join(lines))


def circumstances(notice: Notice, facts: JobFacts = _NO_FACTS) -> list[str]:
    """Return the lines other than the headline, the link and the log excerpt."""
    lines = [] if is_summary(notice) else _event_lines(notice, facts.zone)
    lines += map(readable, _autonomy_lines(notice))
    return lines + [readable(line) for line in (*_job_lines(notice, facts), *problem_lines(notice))]


def needs_action(notice: Notice) -> bool:
    if notice.problems:
        return any(status != "ended" for status in notice.problem_counts)
    return notice.kind not in (*RESOLVING_KINDS, "output")


def _job_lines(notice: Notice, facts: JobFacts) -> list[str]:
    lines = []
    if notice.is_paused and notice.kind != "output":
        lines.append(f"To resume it, run: croncord job resume {shlex.quote(notice.job)}")
    if needs_action(notice) and notice.kind != "approval":  # it lists only what is approved
        named = {"Owner": _brief(facts.owner), "Description": _brief(facts.description)}
        lines += [f"{title}: {words}" for title, words in named.items() if words]
    return lines


def _brief(words: str) -> str:
    """Return one line, cut between words so that it has no broken URL."""
    line = " ".join(words.split())
    if len(line) <= _DESCRIPTION_CHARACTERS:
        return line
    return line[:_DESCRIPTION_CHARACTERS].rsplit(" ", 1)[0] + " …"


def _event_lines(notice: Notice, zone: tzinfo) -> list[str]:
    if notice.kind == "report":
        return readable(notice.detail).split("\n")[1:]
    if notice.outage is not None:
        return [readable(line) for line in outage_lines(notice, notice.outage)]
    if (problem := notice.cluster_problem) and notice.kind == "cluster_problem":
        return [readable(it) for it in (problem.detail, problem.advice) if it]
    if notice.adoption:
        return [readable(f"{notice.detail[:1].upper()}{notice.detail[1:]}.")]
    return _other_event_lines(notice, zone)


def _other_event_lines(notice: Notice, zone: tzinfo) -> list[str]:
    lines = _result_lines(notice)
    if notice.nominal_time is not None:
        where = f" on {notice.node}" if notice.node else ""
        attempt = f", attempt {max(1, notice.attempt)}" if notice.run_id else ""
        lines.append(f"Scheduled for {_clock(notice.nominal_time, zone)}{where}{attempt}.")
    if _is_repeating_skip(notice):
        lines.append("Further skips like this one are not reported until the job succeeds again.")
    if notice.kind == "missed" and notice.reason == "no_quorum":
        lines.append(CATCH_UP_ADVICE)
    if notice.kind == "missed" and notice.reason == "dependency_failed":
        lines.append(f"To start it, run: croncord failure rerun --job {shlex.quote(notice.job)}")
    if notice.kind == "delayed":
        lines.append("Run `croncord doctor` for advice.")
    if notice.kind == "approval":
        lines += notice.detail.split("\n")
    elif notice.detail and notice.kind != "unusual":
        lines.append(f"Sent by {notice.detail}." if notice.kind == "test" else notice.detail)
    return [readable(line) for line in lines]


def _result_lines(notice: Notice) -> list[str]:
    if notice.kind == "output":
        return [f"Result: {notice.state.replace('_', ' ')}{_ending(notice)}."]
    if notice.kind == "recovery" and notice.since is not None:
        return [f"The problem ended after {_passed(notice.since, notice)}."]
    error = error_of(notice)
    return [f"Cause: {error}"] if error and error not in notice.detail else []


def output(notice: Notice) -> str:
    """Return the log excerpt if the event shows it, without control sequences."""
    if notice.kind not in ("failure", "lost", "warning", "output"):
        return ""
    return readable(notice.excerpt.rstrip())


def link_to(url: str, notice: Notice) -> str:
    """Return the URL of the run's page, that of the subject, or the overview."""
    path = _path(notice)
    return url.rstrip("/") + path if url and path and notice.reason != "deleted" else ""


def _path(notice: Notice) -> str:
    if notice.outage is not None:
        return "/nodes"
    if notice.git_source:
        return f"/sources/{notice.git_source}"
    if notice.adoption and not notice.job_id:
        return f"/discover?node={notice.node}"
    has_no_record_yet = notice.state == "running" and not notice.node  # an external run
    if notice.run_id and not has_no_record_yet:
        return f"/runs/{notice.run_id}"
    if notice.job_id:
        return f"/jobs/{notice.job_id}"
    pages = {_PAGE_OF_KIND.get(it.key.partition("/")[0], "/") for it in notice.problems}
    return "/" if notice.cluster_problem or len(pages) > 1 else next(iter(pages), "")


def payload(
    delivery_id: str, notice: Notice, *, cluster_id: str, url: str, facts: JobFacts = _NO_FACTS
) -> dict[str, Any]:
    """Return the default webhook payload.

    `text` is for Slack-compatible incoming webhooks. It is escaped for Slack, and mentions such as
    `@channel` are disabled so that a job's logs cannot notify a whole channel. The other fields are
    for programs. `id` stays the same if a notification is delivered twice.
    """
    link = link_to(url, notice)
    job, run = None, None
    if notice.job_id:
        job = {
            "id": notice.job_id,
            "name": notice.job,
            "failures_in_a_row": notice.failures,
            "owner": facts.owner,
            "description": _brief(facts.description),
            "is_auto_paused": notice.is_paused,
        }
    if notice.run_id:
        run = {
            "id": notice.run_id,
            "state": notice.state,
            "reason": notice.reason or None,
            "node": notice.node or None,
            "attempt": notice.attempt,
            "nominal_time": _iso(notice.nominal_time),
            "business_date": str(notice.business_date) if notice.business_date else None,
            "exit_code": notice.exit_code,
            "signal": notice.signal,
            "detail": notice.detail,
            "error": error_of(notice),
            "excerpt": notice.excerpt,
        }
    body: dict[str, Any] = {
        "text": slack_escaped(text(notice, link, facts)),
        "id": delivery_id,
        "event": notice.kind,
        "at": iso_utc(notice.at),
        "cluster_id": cluster_id,
        "node": notice.node or None,
        "job": job,
        "run": run,
        "since": None if notice.kind == "recovery" else _iso(notice.since),
        "problem_since": _iso(notice.since),
        "end_reason": notice.reason if notice.reason in _ENDED else None,
        "problems": [_problem_json(it) for it in notice.problems],
        "problem_counts": notice.problem_counts,
        "more": notice.more,
        "link": link or None,
    }
    if notice.outage is not None:
        body["outage"] = asdict(notice.outage) | {"still_down": notice.still}
    if notice.cluster_problem is not None:
        body["problem_key"] = notice.cluster_problem.key
    return body


def _problem_json(change: ProblemChange) -> dict[str, Any]:
    return asdict(change) | {"since": _iso(change.since), "ended_at": _iso(change.ended_at)}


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


def _passed(start: datetime, notice: Notice) -> str:
    return span(max(0, int((notice.at - start).total_seconds())))


def is_about_abandoned_entry(notice: Notice) -> bool:
    """Whether it is about a disabled entry without a job, whose record has the entry's ID as key."""
    return notice.reason == "conflict" and notice.adoption.startswith(f"{notice.node}:")


def _adoption_headline(notice: Notice) -> str:
    subject, is_open = notice.job or "an entry", notice.kind == "adoption_problem"
    if is_about_abandoned_entry(notice):
        how = "is disabled, and no job runs it" if is_open else "no longer needs a job"
        return f"the entry {notice.adoption} {how}"
    if notice.reason == "changed" and is_open:
        return f"{subject} no longer matches its entry on {notice.node}"
    if notice.reason == "changed":
        return f"the change to the entry of {subject} on {notice.node} is resolved"
    if notice.reason == "conflict":
        how = "is in conflict" if is_open else "is no longer in conflict"
        return f"{subject} {how} with cron or systemd on {notice.node}"
    how = "has not finished" if is_open else "has ended"
    return f"the handover of {subject} on {notice.node} {how}"


def _ending(notice: Notice) -> str:
    if notice.signal is not None:
        return f" (signal {notice.signal})"
    if notice.exit_code:
        return f" (exit code {notice.exit_code})"
    return _because(notice)


def _streak(notice: Notice) -> str:
    return f", {notice.failures} times in a row" if notice.failures > 1 else ""


def _because(notice: Notice) -> str:
    return f" ({reason_words(notice.reason)})" if notice.reason else ""


def _lost(job: str, notice: Notice, zone: tzinfo) -> str:
    if notice.reason == "unreported" and notice.since:
        silence = f"{notice.node} has not reported this job{_since(notice, zone)}"
        return f"{job} has no result: {silence} and may still run it"
    return f"{job} lost a run: its result is unknown{_because(notice)}"


def _autonomy_lines(notice: Notice) -> list[str]:
    if notice.reason == AUTONOMOUS and notice.kind in ("node_down", "no_quorum"):
        return ["Autonomous jobs continue on nodes that are still running, and are reported later."]
    if notice.more and (what := _IN_BACKLOG.get(notice.kind)):
        command = f"croncord run list --job {shlex.quote(notice.job)}"
        return [
            f"{notice.more + 1} runs that were reported late {what}. This is the last one; for the others, run: {command}"
        ]
    return []


def _missed(job: str, notice: Notice) -> str:
    run = _RUN_OF.get(notice.source, "scheduled run")
    if notice.state not in ("skipped", "killed"):
        return f"{job} missed a {run}{_because(notice)}"
    dropped = f"a {run} of {job} was {notice.state}"
    info = REASONS.get(notice.reason)
    if info and info.dropped_because:
        return f"{dropped} because {info.dropped_because}"
    return dropped + _because(notice)


def _is_repeating_skip(notice: Notice) -> bool:
    if notice.kind != "missed" or notice.state != "skipped" or not notice.source:
        return False
    return alerts_once(GATES[Source(notice.source)], notice.reason)


def _still(notice: Notice) -> str:
    if notice.is_paused:
        return ", but is still paused"
    if notice.open_failures:
        return f", but still has {plural(notice.open_failures, 'open failure')}"
    if notice.leaves_alert_open and notice.reason == "nothing_to_do":
        return ", and still has an open alert"
    if notice.leaves_alert_open:
        return " for an earlier due time, but still has an open alert"
    if not notice.still:
        return ""
    others = "another node" if notice.still == 1 else f"{notice.still} other nodes"
    return f" on {notice.node}, but still has an open alert on {others}"


def _since(notice: Notice, zone: tzinfo) -> str:
    return f" since {_clock(notice.since, zone)}" if notice.since else ""


def _deadline(job: str, notice: Notice, zone: tzinfo) -> str:
    if notice.must_end_by is None:
        return ""
    how = "missed" if notice.at >= notice.must_end_by else "is likely to miss"
    more = f", and {notice.more} more before it" if notice.more else ""
    return f"{job} {how} its deadline of {_clock(notice.must_end_by, zone)}{more}"


def _for(notice: Notice, zone: tzinfo) -> str:
    """Describe the time since the scheduled time; a notification has no claim time."""
    if notice.nominal_time is None:
        return ""
    return f" since {_clock(notice.nominal_time, zone)} ({_passed(notice.nominal_time, notice)})"
