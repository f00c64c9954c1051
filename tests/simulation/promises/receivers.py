"""Services that receive notifications. Each knows only what the requests to it have said."""

import asyncio
import json
from datetime import datetime

from croncord.net.http_client import CallError

_JOB_ALERTS = ("CronCordJobFailed", "CronCordJobLate")
_ALERTS = {"failure", "lost", "missed", "late", "too_long"}
_ALERTS |= {"node_down", "cluster_problem", "adoption_problem", "delayed"}
_ENDS = {"recovery", "node_up", "cluster_recovery", "adoption_recovery", "on_time"}
_PROBLEMS_OF_RUNS = ("failure", "late", "auto_pause", "deadline", "too_long")


class Receiver:
    """It groups a job's problems into one incident."""

    is_for_people = False
    response = b""

    def __init__(self, world, host):
        self._world, self._host = world, host
        self.fault = ""
        """`down` or `rejecting`."""
        self._open = {}
        """By subject, when it last heard that it is open."""
        self.jobs_of_outages = {}

    @property
    def open(self):
        return self._open

    def subject(self, key):
        kind, _, job_id = key.partition("/")
        return f"job/{job_id}" if kind in _PROBLEMS_OF_RUNS else key

    def _note(self, subject, *, is_open):
        self._world.log(f"{self._host}: {subject} {'is open' if is_open else 'has ended'}")
        if is_open:
            self._open[subject] = self._world.time
        else:
            self._open.pop(subject, None)


class Pager(Receiver):
    response = b'{"status": "success"}'

    def take(self, event):
        subject = event["dedup_key"].split("/", 2)[2]
        if not subject.startswith(("quorum/", "test/", "clock/")):
            self._note(subject, is_open=event["event_action"] == "trigger")


class Webhook(Receiver):
    def subject(self, key):
        """An adopted entry without a job is known only by its node."""
        return super().subject(key).partition(":")[0]

    def take(self, body):
        event = body["event"]
        is_partial_end = event == "node_up" and body["outage"]["still_down"]
        if event in _ALERTS | _ENDS and not is_partial_end:
            self._note(_subject_of_event(body), is_open=event in _ALERTS)


def _subject_of_event(body):
    event, job = body["event"], body["job"]
    if event.startswith("node_"):
        return f"nodes/{body['outage']['id']}"
    if event.startswith("cluster_"):
        return body["problem_key"]
    if event.startswith("adoption_"):
        return f"adoption/{job['id'] if job else body['node']}"
    return f"job/{job['id']}" if job else "delay"


class Chat(Receiver):
    """Gets the messages of the style `changes`, with their problems as JSON."""

    is_for_people = True

    def subject(self, key):
        return key

    def take(self, body):
        if outage := body.get("outage"):
            self.jobs_of_outages.setdefault(f"nodes/{outage['id']}", set()).update(outage["jobs"])
        for it in body["problems"]:
            # "Further relapses are not reported": an unstable problem is open until its end.
            is_unstable = it["status"] == "unstable"
            self._note(it["key"], is_open=is_unstable or not it["ended_at"])


class Alertmanager(Receiver):
    def __init__(self, world, host):
        super().__init__(world, host)
        self._ends = {}

    @property
    def open(self):
        now, jobs = self._world.instant(), self._world.job_ids
        firing = (dict(labels) for labels, end in self._ends.items() if end > now)
        return dict.fromkeys(filter(None, (_subject_of_alert(it, jobs) for it in firing)), 0)

    def take(self, alerts):
        for it in alerts:
            self._ends[frozenset(it["labels"].items())] = datetime.fromisoformat(it["endsAt"])


def _subject_of_alert(labels, job_ids):
    name = labels["alertname"]
    if name in _JOB_ALERTS:
        return f"job/{job_ids.get(labels['job_name'])}"
    if name == "CronCordRunsDelayed":
        return "delay"
    if "outage" in labels:
        return f"nodes/{labels['outage']}"
    return f"adoption/{labels['adoption']}" if "adoption" in labels else labels.get("problem")


RECEIVERS = {"chat": Chat, "pager": Pager, "hook": Webhook, "alerts": Alertmanager}
"""By the first word of a channel's host."""


class Internet:
    def __init__(self, world):
        self._world = world
        self.receivers = {}

    def at(self, host):
        if host not in self.receivers:
            self.receivers[host] = RECEIVERS[host.partition("-")[0]](self._world, host)
        return self.receivers[host]

    async def call(self, _method, url, _read, *, data, **_options):
        """Stand in for `http_client.call`."""
        receiver = self.at(url.split("/")[2])
        await asyncio.sleep(self._world.network.delay())
        if receiver.fault == "down":
            raise CallError("connection refused")
        if receiver.fault == "rejecting":
            return 400, (b'{"message": "wrong key"}', {})
        receiver.take(json.loads(data))
        await asyncio.sleep(self._world.network.delay())
        return 200, (receiver.response, {})
