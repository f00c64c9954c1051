"""The jobs and channels that stories choose from. A name begins with its team's tag."""

from tests.simulation.promises.facts import DAY, HOUR

NIGHTLY, LATER, AFTERNOON, TWICE_A_WEEK = "0 3 * * *", "2 3 * * *", "0 15 * * *", "0 3 * * mon,thu"
FREQUENT = "0-24/6 0 3 * * *"
CHANNELS = ("chat-1", "chat-2", "pager-1", "pager-2", "hook-1", "alerts-1")
CRON_JOB, CRON_HOST = "b-sync", "w1"
CRON_LINE = f"{NIGHTLY} root sync"
"""In the crontab `b`, which gives the job its name."""
SECRET = "B_PASSWORD"
WORKERS = {"w1": [], "w2": ["a"]}
"""Each with the tags for which it is reserved."""


def nodes_for(name):
    return ["n1", "w1", "w1", *(["w2", "w2"] if name.startswith("a-") else [])]


def schedule(rng):
    options = [NIGHTLY], [TWICE_A_WEEK], [NIGHTLY, LATER], [FREQUENT]
    return rng.choices(options, weights=(9, 5, 4, 1))[0]


def misfire(rng):
    return rng.choice([{}, {"policy": "skip"}, {"window_seconds": 2 * DAY}])


def _ordinary(rng, name):
    return {
        "schedule": schedule(rng),
        "target": rng.choice([{}, {"nodes": [rng.choice(nodes_for(name))]}]),
        "misfire": misfire(rng),
        "overlap": rng.choice(["skip", "skip", "allow", "queue_one", "replace"]),
        "retries": {"count": rng.choice([0, 0, 1])},
        "pause_after_failures": rng.choice([None, None, 2]),
        "timeout_seconds": rng.choice([None, 5]),
    }


def _pinned(rng, name):
    return _ordinary(rng, name) | {"target": {"nodes": [rng.choice(nodes_for(name))]}}


def _with_secret(rng, name):
    return _pinned(rng, name) | {"secrets": [SECRET]}


def _with_parameter(rng, _name):
    return {
        "schedule": [rng.choice([NIGHTLY, TWICE_A_WEEK]), AFTERNOON],
        "parameters": [{"name": "SCOPE", "default": "full", "by_schedule": {AFTERNOON: "delta"}}],
        "notify": {"after_failures": rng.choice([1, 2, 3])},
    }


def _every_node(rng, _name):
    every = {"target": {"every_node": True}, "autonomous": rng.random() < 0.5}
    return every | {"schedule": schedule(rng)}


def _autonomous(rng, name):
    return {
        "schedule": schedule(rng),
        "autonomous": True,
        "target": {"nodes": [rng.choice(nodes_for(name))]},
        "misfire": rng.choice([misfire(rng), {"if_host_was_up": True}]),
        "overlap": rng.choice(["skip", "allow", "queue_one"]),
        "expect_within_seconds": rng.choice([None, None, 26 * HOUR]),
    }


def _heartbeat(rng, _name):
    return {"script": "", "heartbeat": True, "expect_within_seconds": rng.choice([2, 26]) * HOUR}


JOBS = {
    "a-tidy": _ordinary,
    "a-index": _pinned,
    "b-billing": _with_secret,
    "a-export": _with_parameter,
    "b-patch": _every_node,
    "a-backup": _autonomous,
    "b-rotate": _autonomous,
    "a-nas": _heartbeat,
    "a-load": _ordinary,
    "a-report": lambda _rng, _name: {"after": [{"job": "a-load"}]},
    "a-deploy": lambda _rng, _name: {},
}


def definition(rng, name):
    fields = {"name": name, "script": f"work of {name}\n", "tags": [name[0]]}
    fields |= JOBS[name](rng, name)
    return {key: value for key, value in fields.items() if value not in (None, {}, "")}


def channel(host):
    """Return the definition of a channel that sends to that host."""
    url = f"http://{host}/"
    return {
        "chat": {"kind": "webhook", "url": url, "style": "changes"},
        "pager": {"kind": "pagerduty", "url": url, "key": "0123456789abcdef" * 2},
        "hook": {"kind": "webhook", "url": url},
        "alerts": {"kind": "alertmanager", "url": url},
    }[host.partition("-")[0]]
