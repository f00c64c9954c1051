"""Everything that can happen in a story: each API operation, and each event on a host.

An action draws one step, and sometimes the later step that undoes it. `Users` looks up the IDs
in a route when the step is taken.
"""

from typing import NamedTuple

from tests.simulation.promises import jobs
from tests.simulation.promises.facts import DAY, HOUR, MINUTE

ACCOUNTS = {
    "team": {"grants": [{"role": "operator", "tags": ["a"], "run_as": ["*"]}]},
    "runner": {"grants": [{"role": "operator", "tags": ["a"]}], "scopes": ["run"]},
    "viewer": {"grants": [{"role": "viewer", "tags": ["a"]}]},
}
"""The limited ones."""
_MOMENTS = (0.5, 3, 12, 40)
_DURATIONS = (*_MOMENTS, 10 * MINUTE, 40 * MINUTE, 3 * HOUR, 20 * HOUR, 26 * HOUR, 3 * DAY)


class Step(NamedTuple):
    at: float
    """In an action's result, the seconds after its beginning."""
    action: str
    """An API route without its prefix, or a method of `Events`."""
    given: dict
    lasts: float = 0
    """The seconds until a fault is repaired."""
    account: str = "admin"

    @property
    def is_request(self):
        return " /" in self.action


def step(action, *, after=0.0, lasts=0, **given):
    return Step(after, action, given, lasts)


class Draw:
    """Random choices among the parts of one story."""

    def __init__(self, rng, names, channels, members):
        self.rng, self.one = rng, lambda *options: rng.choice(options)
        self.names, self.channels, self.members = names, channels, members
        self.now = 0.0
        """When the action that is being drawn begins."""

    def job(self):
        return self.one(*self.names)

    def host(self):
        return self.one(self.one(*self.members), *jobs.WORKERS)

    def worker(self):
        return self.one(*jobs.WORKERS)

    def some_channels(self):
        return sorted(self.rng.sample(self.channels, self.rng.randint(1, len(self.channels))))

    def duration(self, after=0):
        """A third of them end soon after the next night's runs."""
        until_night = (3 * HOUR - self.now - after) % DAY + self.one(1, 4 * MINUTE, 40 * MINUTE)
        return round(self.one(until_night, *self.rng.sample(_DURATIONS, 2)) + self.rng.random(), 1)

    def moment(self):
        return self.one(*_MOMENTS)

    def values(self, job):
        scope = self.one("full", "delta", "eu")
        return {"parameters": {"SCOPE": scope}} if job == "a-export" else {}

    def edit(self, job):
        return self.one(
            {"description": f"edit {self.rng.randrange(100)}"},
            {"schedule": jobs.schedule(self.rng)} if job not in ("a-nas", "a-report") else {},
            {"target": {"nodes": [self.one(*jobs.nodes_for(job))]}} if job != "b-patch" else {},
            {"autonomous": self.one(True, False)},
            {"notify": {"channels": self.one([], self.some_channels(), self.some_channels())}},
            {"notify": {"muted": self.one(True, False, False)}},
            {"paused": self.one(True, False, False)},
        )


def _quiet(d, begin, end, **given):
    """A pause or mute, with an end time or with a later request that ends it."""
    if d.one(True, False):
        return [step(begin, body={"for_seconds": int(d.duration()) + 1}, **given)]
    return [step(begin, **given), step(end, after=d.duration(), **given)]


def _undone(d, begin, end, **given):
    return [step(begin, **given), step(end, after=d.duration(), **given)]


def _of_job(route, body=lambda _d, _job: {}, **given):
    def draw(d):
        job = d.job()
        return [step(route, job=job, body=body(d, job), **given)]

    return draw


def _delete(d):
    job = d.job()
    deletion = d.one(
        step("DELETE /jobs/{job}", job=job),
        step("POST /jobs:delete", body={"jobs": [job], "kill": d.one(True, False)}),
    )
    undo = step("POST /deleted-jobs:restore", after=d.duration(), body={"jobs": [job]})
    purge = step("POST /deleted-jobs:purge", after=d.moment(), body={"jobs": [job]})
    later = purge.at + d.duration()
    again = [it._replace(at=it.at + later) for it in create_job(d, job)]
    return [deletion, *d.one([undo], [undo], [undo], again, [purge, *again])]


def create_job(d, job):
    if job == jobs.CRON_JOB:
        return [step("POST /discovered:adopt", body=_ADOPTION)]
    creation = step("POST /jobs", body=jobs.definition(d.rng, job))
    address = {"name": "url", "purpose": "report" if job == "a-nas" else "start"}
    return [creation, step("POST /jobs/{job}/addresses", after=0.1, job=job, body=address)]


_ADOPTION = {"node": jobs.CRON_HOST, "tags": ["b"], "accept": ["mail"]}


def _replace(d):
    job = d.job()
    if job == jobs.CRON_JOB:
        return []
    body = jobs.definition(d.rng, job)
    return [d.one(step("PUT /jobs/{job}", job=job, body=body), _apply(body))]


def _apply(body):
    return step("POST /jobs:apply", body={"jobs": [body]})


def _edit_several(d):
    targets = [{"job": it} for it in sorted({d.job(), d.job()})]
    change = {d.one("add_channels", "remove_channels"): [d.one(*d.channels)]}
    return [step("POST /jobs:edit", body={"jobs": targets, "changes": change})]


def _kill(d):
    """Half of the time, there is a new run to kill."""
    job = d.job()
    start = d.one([], [step("POST /jobs/{job}/run", job=job)])
    return [*start, step("POST /runs/{run}/kill", after=0.05, job=job)]


def _acknowledge(d):
    job = d.job()
    terms = d.one({}, {}, {"for_seconds": int(d.duration()) + 1}, {"any_error": True})
    every = d.one({"job": job}, {"all": True})
    first, undo = d.one(
        (
            step("POST /problems:acknowledge", body={"job": job} | terms),
            "POST /problems:unacknowledge",
        ),
        (step("POST /failures:acknowledge", body=every), "POST /failures:unacknowledge"),
    )
    return [first, *d.one([], [], [step(undo, after=d.duration(), body={"job": job})])]


def _reroute(d):
    routes = d.one([], [{"tag": d.one("a", "b"), "channels": d.some_channels()}])
    body = {"channels": d.some_channels(), "routes": routes}
    return [step("PUT /notifications/settings", body=body)]


def save_channel(name, host, *, after=0.0):
    body = jobs.channel(host)
    return step("PUT /notifications/channels/{channel}", after=after, channel=name, body=body)


def _change_channel(d):
    name = d.one(*d.channels)
    return d.one(
        [save_channel(name, f"{name}-{d.rng.randrange(100)}")],
        [step("POST /notifications/channels/{channel}/test", channel=name)],
        [
            step("DELETE /notifications/channels/{channel}", channel=name),
            save_channel(name, f"{name}-{d.rng.randrange(100)}", after=d.duration()),
        ],
    )


def _remove_worker(d):
    """Users remove a node because they cannot reach it, and sometimes one that they can."""
    name, waited = d.worker(), d.duration()
    absent = d.duration(waited)
    fault = step(d.one("cut", "cut", "power_cut"), host=name, lasts=waited + absent)
    return [
        *d.one([fault], [fault], []),
        step("DELETE /nodes/{name}?force=true", after=waited, name=name),
        step("join", after=waited + absent + d.one(-0.2, 0.2, 20), host=name),
    ]


def _restore(d):
    lost_at = d.duration()
    restored_at = lost_at + d.duration(lost_at)
    options = {"on_same_hosts": d.one(True, False), "catch_up": d.one(True, False, False)}
    return [
        step("back_up"),
        step("lose_members", after=lost_at, lasts=restored_at - lost_at + 1),
        step("restore", after=restored_at, **options),
        *(
            step("join", after=restored_at + 5 + d.duration(restored_at), host=it)
            for it in jobs.WORKERS
        ),
    ]


def _break_script(d):
    job = d.job()
    cases = {"a-export": ("", "full", "full", "eu"), "b-patch": ("", "n1", "w1")}.get(job, ("",))
    given = {"job": job, "case": d.one(*cases)}
    fix = step("set_exit_code", after=d.one(d.duration(), 4 * DAY, 8 * DAY), code=0, **given)
    return [step("set_exit_code", code=d.one(1, 2), **given), fix]


def _fault(name, seconds=Draw.duration):
    return lambda d: [step(name, host=d.host(), lasts=seconds(d))]


def _ping(d):
    return [
        d.one(
            step("POST /ping/{job_id}/{key}", job="a-nas"),
            step("POST /ping/{job_id}/{key}/{event}", job="a-nas", event=d.one("start", "fail")),
        )
    ]


def _renew_token(d):
    name = d.one(*ACCOUNTS)
    deletion = step("DELETE /tokens/{id}", id=name)
    return [deletion, create_token(name)._replace(at=d.duration())]


def create_token(name):
    return step("POST /tokens", body={"name": name} | ACCOUNTS[name])


def save_secret():
    body = {"value": "the password of b-billing", "tags": ["b"]}
    return step("PUT /secrets/{secret}", secret=jobs.SECRET, body=body)


_READS = ("/problems", "/failures", "/failures/groups", "/jobs", "/jobs:names", "/tags", "/runs")
_READS += ("/nodes", "/nodes/w1", "/cluster", "/cluster/job-checks", "/jobs:unconfirmed")
_READS += ("/deleted-jobs", "/workflows", "/notifications", "/timeline/coming", "/secrets")
_READS += ("/jobs/{job}", "/jobs/{job}/why", "/jobs/{job}/warnings", "/jobs/{job}/versions")


def _read(d):
    return [step(f"GET {it}", job=d.job()) for it in d.rng.sample(_READS, 4)]


def _job_quiet(begin, end):
    return lambda d: _quiet(
        d, f"POST /jobs/{{job}}/{begin}", f"POST /jobs/{{job}}/{end}", job=d.job()
    )


def _drain(d):
    return _undone(d, "POST /nodes/{name}/drain", "POST /nodes/{name}/undrain", name=d.host())


def _release(d):
    release = step("POST /discovered:release", body={"node": jobs.CRON_HOST})
    return [release, step("POST /discovered:adopt", after=d.duration(), body=_ADOPTION)]


def _replace_secret(d):
    deletion = step("DELETE /secrets/{secret}?force=true", secret=jobs.SECRET)
    return [deletion, save_secret()._replace(at=d.duration())]


USERS = {
    "edit": (6, _of_job("PATCH /jobs/{job}", Draw.edit)),
    "replace": (1, _replace),
    "upload": (1, _of_job("PUT /jobs/{job}/script", lambda _d, job: f"work of {job}, 2".encode())),
    "edit several": (1, _edit_several),
    "roll back": (1, _of_job("POST /jobs/{job}/versions/{version}/restore", version=1)),
    "delete": (3, _delete),
    "pause": (4, _job_quiet("pause", "resume")),
    "resume": (1, _of_job("POST /jobs/{job}/resume")),
    "mute": (3, _job_quiet("mute", "unmute")),
    "run": (5, _of_job("POST /jobs/{job}/run", Draw.values)),
    "start by URL": (1, _of_job("POST /start/{job_id}/{key}", Draw.values)),
    "backfill": (1, _of_job("POST /jobs/{job}/backfill")),
    "ping": (3, _ping),
    "kill": (1, _kill),
    "rerun": (1, _of_job("POST /runs/{run}/rerun")),
    "continue": (1, _of_job("POST /runs/{run}/continue")),
    "rerun failures": (2, _of_job("POST /failures:rerun", lambda _d, job: {"job": job})),
    "acknowledge": (4, _acknowledge),
    "reclaim": (1, _of_job("POST /jobs/{job}/reclaim")),
    "read": (3, _read),
    "reroute": (3, _reroute),
    "change a channel": (2, _change_channel),
    "pause the cluster": (1, lambda d: _quiet(d, "POST /cluster/pause", "POST /cluster/resume")),
    "drain": (2, _drain),
    "transfer": (1, lambda _d: [step("POST /cluster/transfer-leader")]),
    "release": (1, _release),
    "renew a token": (1, _renew_token),
    "replace a secret": (1, _replace_secret),
}
"""Each with its weight. Any account may try these."""


def _set_clock(d):
    return [step("set_clock", host=d.host(), offset=d.one(-45, -8, 8, 45), lasts=d.moment())]


def _break_channel(d):
    channel, fault = d.one(*d.channels), d.one("down", "rejecting")
    return [step("break_channel", channel=channel, fault=fault, lasts=d.duration())]


HOSTS = {
    "break a script": (8, _break_script),
    "slow a script": (1, lambda d: [step("set_seconds", job=d.job(), seconds=d.one(0.2, 4, 8))]),
    "remove a worker": (3, _remove_worker),
    "restore": (2, _restore),
    "join again": (1, lambda d: [step("join", host=d.worker(), is_new_disk=d.one(True, False))]),
    "forge": (1, lambda d: [step("forge", host=d.worker(), job=d.job())]),
    "cut": (2, _fault("cut")),
    "cut one way": (1, _fault("cut_one_way")),
    "kill -9": (2, _fault("crash")),
    "power cut": (2, _fault("power_cut")),
    "freeze": (1, _fault("freeze", Draw.moment)),
    "full disk": (1, _fault("fill_disk", Draw.moment)),
    "lose history": (1, lambda d: [step("lose_history", host=d.one(*d.members), lasts=d.moment())]),
    "wrong clock": (1, _set_clock),
    "slow network": (1, lambda d: [step("slow_network", lasts=d.moment())]),
    "lose the members": (1, lambda d: [step("lose_members", lasts=d.duration())]),
    "break a channel": (2, _break_channel),
}
