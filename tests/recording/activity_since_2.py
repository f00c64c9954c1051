"""More of what users do: parameters, files, workflows, approvals, webhooks and channels of teams."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from urllib.parse import urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, build_opener

from tests.support.nodes.fleet import Fleet, FleetNode, wait_for

LEFT_OPEN = ("later", "reviewed")
"""Jobs of which a run is left waiting: for its time, and for approval."""
PATIENCE = 120

PIN = "4711-secret"
PARAMETERS = [
    {"name": "CUSTOMER", "title": "Customer number", "pattern": "[0-9]*", "default": "1000"},
    {"name": "PIN", "kind": "secret"},
    {"name": "LIST", "kind": "file"},
]
ASKS = f"""echo "$CUSTOMER $MODE"
[ -z "$LIST" ] || {{ test "$PIN" = {PIN} && cat "$LIST"; }}
"""
FORM = f"""--x\r
Content-Disposition: form-data; name="CUSTOMER"\r
\r
4711\r
--x\r
Content-Disposition: form-data; name="PIN"\r
\r
{PIN}\r
--x\r
Content-Disposition: form-data; name="LIST"; filename="list.csv"\r
\r
one,two\r
--x--\r
""".encode()
ASKED_FOR = "4711 changes\none,two"
"""What `asks` prints when it is given this."""
MODE = {"name": "MODE", "default": "changes"}
TEAM = {"tags": ["team"]}
JOBS = [
    {"name": "asks", "script": ASKS, "parameters": [*PARAMETERS, MODE]},
    {"name": "leaves", "script": 'echo 1,2 > "$CRONCORD_FILES/rows.csv"\n', "must_end_by": "2h"},
    {
        "name": "reads",
        "script": 'cat "$CRONCORD_UPSTREAM_FILES/leaves/rows.csv"\n',
        "after": [{"job": "leaves"}],
    },
    {
        "name": "mends",
        "script": '"$MENDED"\n',
        "after": [{"job": "leaves"}],
        "parameters": [{"name": "MENDED", "kind": "boolean"}],
        **TEAM,
    },
    {
        "name": "joins",
        "script": "true\n",
        "after": [{"job": "reads"}, {"job": "mends"}],
        "after_mode": "all",
    },
    {"name": "later", "script": 'echo "$CUSTOMER"\n', "parameters": PARAMETERS},
    {"name": "reviewed", "script": "true\n", "approver": "operator", **TEAM},
    {"name": "elsewhere", "script": "true\n", "expect_within_seconds": 30_000_000},
]
NEXT_YEAR = datetime.now(UTC).year + 1
HOLIDAYS = f"""BEGIN:VCALENDAR
VERSION:2.0
BEGIN:VEVENT
UID:1
DTSTART;VALUE=DATE:{NEXT_YEAR}1224
DTEND;VALUE=DATE:{NEXT_YEAR}1227
SUMMARY:Holidays
END:VEVENT
END:VCALENDAR
"""


def whole(job: dict) -> dict:
    """Return the job with more of its fields set."""
    region = {"name": "REGION", "kind": "choice", "choices": ["eu", "us"], "default": "eu"}
    newer = {
        "after_mode": "all",
        "must_end_by": "06:30",
        "origin": {"crontab": "/etc/cron.d/books on web1", "line": "0 4 1 1 * root books"},
        "approver": "admin",
        "parameters": [*PARAMETERS, region | {"by_schedule": {job["schedule"][0]: "us"}}],
        "target": {
            "on_boot": True,
            "labels": {"disk": "ssd"},
        },  # no node: it must not run by itself
        "limits": {"files_bytes": 2**20},
        "retention": {"failures": 5},
        "notify": {"on": ["failure", "success"], "ignore_unusual": True},
    }
    within = {name: job[name] | it for name, it in newer.items() if isinstance(job.get(name), dict)}
    return job | newer | within


def settle(node: FleetNode, team: dict, settings: dict) -> dict[str, str]:
    """Create jobs, users and channels; `team` is one channel's URL. Return the credentials."""
    for name, channel in {
        "team": team,
        "weekly": {"kind": "email", "to": ["boss@example.com"]},
        "chat": {"kind": "telegram", "key": "1:a", "chat": "-1", "url": "http://127.0.0.1:1"},
        "own": {"kind": "webhook", "url": "http://127.0.0.1:1/x", "body": '{"text": "{headline}"}'},
    }.items():
        _done(node.call("PUT", f"/api/v1/notifications/channels/{name}", channel))
    report = {"channels": ["weekly"], "weekday": "friday", "hour": 7, "timezone": "Europe/Berlin"}
    routes = [{"tag": "team", "channels": ["team"]}, {"prefix": "db-", "channels": ["own", "chat"]}]
    newer = settings | {"routes": routes, "report": report}
    _done(node.call("PUT", "/api/v1/notifications/settings", newer))
    _done(node.call("POST", "/api/v1/calendars/holidays/import", {"text": HOLIDAYS}))
    grants = [{"role": "operator", **TEAM}]
    node.post("/api/v1/users", {"name": "grace", "grants": grants, "password": f"grace {PIN}"})
    keys = {"second": node.post("/api/v1/tokens", {"name": "second", "grants": grants})["token"]}
    for job in JOBS:
        node.post("/api/v1/jobs", job)
    for job, purpose in (("asks", "start"), ("elsewhere", "report")):
        made = node.post(f"/api/v1/jobs/{job}/addresses", {"name": "gitlab", "purpose": purpose})
        keys[purpose] = urlsplit(made["url"]).path
    return keys


def use(fleet: Fleet, node: FleetNode, keys: dict[str, str]) -> str:
    """Do all of it through a node, and see each take effect. Returns the run of which the team hears."""
    soon = datetime.now(UTC) + timedelta(seconds=2)
    later = _start(node, "later", at=f"{soon:%FT%TZ}", parameters={"CUSTOMER": 7, "PIN": PIN})
    form = node.call(
        "POST", "/api/v1/jobs/asks/run", FORM, Content_Type="multipart/form-data; boundary=x"
    )
    _done(form)
    asked = form.json()["id"]
    approve(fleet, node, _start(node, "reviewed"), keys)
    failed = _flow(node)
    use_addresses(fleet, node, keys)
    tried = node.post("/api/v1/jobs:try", {"name": "tried", "script": "echo tried\n"})["id"]
    for run, printed in ((asked, ASKED_FOR), (later, "7\n"), (tried, "tried\n")):
        _prints(fleet, run, printed)
    return failed


def _flow(node: FleetNode) -> str:
    """One part of a flow fails and is mended; what waits for all parts runs then. Returns what failed."""
    first = _start(node, "leaves")

    def run_of(part: str, state: str) -> str | None:
        parts = node.get(f"/api/v1/flows/{first}")["parts"]
        (found,) = [each for each in parts if each["job"] == part]
        return found["runs"][0]["id"] if found["state"] == state else None

    failed = wait_for(lambda: run_of("mends", "failed"), PATIENCE, "the part that fails")
    node.post(f"/api/v1/runs/{failed}/continue", {"parameters": {"MENDED": True}})
    wait_for(lambda: run_of("joins", "succeeded"), PATIENCE, "the end of the flow")
    assert run_of("reads", "succeeded"), "the files are there"
    return failed


def asked(node: FleetNode) -> list[str]:
    """Return the paths that are to be asked for besides those of `node_of_release`."""
    jobs = [f"/api/v1/jobs/{job}/addresses" for job in ("asks", "elsewhere")]
    flows = [f"/api/v1/flows/{run['id']}" for run in _rows(node, "leaves")]
    given = [f"{run['id']}/files?attempt=0" for run in _rows(node, "asks") if run["given"]]
    left = [f"{run['id']}/files" for run in _rows(node, "leaves")]
    files = [f"/api/v1/runs/{path}" for path in (*given, *left)]
    return [*jobs, *flows, *files]


def files(told: dict[str, dict]) -> Iterator[str]:
    """Yield the path of each file that is listed in such answers."""
    for path, answer in told.items():
        place, listed, attempt = path.partition("/files")
        if listed:
            yield from (f"{place}/files/{file['name']}{attempt}" for file in answer["items"])


def go_on(fleet: Fleet, node: FleetNode, keys: dict[str, str]) -> None:
    """Use what was made long ago: addresses, and a run again with its secret and its file."""
    use_addresses(fleet, node, keys)
    (asked,) = [run["id"] for run in _rows(node, "asks") if run["given"]]
    _prints(fleet, node.post(f"/api/v1/runs/{asked}/rerun")["id"], ASKED_FOR)


def end_waiting(fleet: Fleet, node: FleetNode, keys: dict[str, str]) -> None:
    """Approve the run that waits for it, and take back the one for later."""
    later, reviewed = (
        next(run["id"] for run in _rows(node, job) if run["state"] == "pending")
        for job in LEFT_OPEN
    )
    approve(fleet, node, reviewed, keys)
    node.post(f"/api/v1/runs/{later}/kill")
    assert fleet.wait_run(later)["state"] == "killed"


def approve(fleet: Fleet, node: FleetNode, run: str, keys: dict[str, str]) -> None:
    """Have another person let a run start, which succeeds."""
    by = f"Bearer {keys['second']}"
    answer = node.call("POST", f"/api/v1/runs/{run}/approve", {}, Authorization=by)
    if b"count as the same person" in answer.body:
        _approve_as_user(node, run)
    else:
        _done(answer)
    _succeeds(fleet, run)


def _approve_as_user(node: FleetNode, run: str) -> None:
    browser = build_opener(HTTPCookieProcessor())

    def submit(path: str, **fields: str) -> str:
        with browser.open(node.url + path, urlencode(fields).encode(), PATIENCE) as page:
            return page.read().decode()

    page = submit("/login", name="grace", password=f"grace {PIN}")
    submit(f"/runs/{run}/approve", csrf_token=re.search('"csrf-token" content="(.*?)"', page)[1])


def use_addresses(fleet: Fleet, node: FleetNode, keys: dict[str, str]) -> None:
    """Start a job, and report one that runs elsewhere, as those do who know nothing but an address."""
    started = node.call("POST", keys["start"], {"parameters": {"CUSTOMER": 8}}, Authorization="")
    _done(started)
    _succeeds(fleet, started.json()["run"])
    _done(node.call("POST", f"{keys['report']}/0", Authorization=""))


def leave_open(fleet: Fleet, node: FleetNode) -> None:
    """Leave runs that wait, and one whose values are those of its schedule."""
    _start(
        node, "later", at=f"{NEXT_YEAR + 1}-01-01T00:00Z", parameters={"CUSTOMER": 7, "PIN": PIN}
    )
    _start(node, "reviewed")
    at = f"@at {datetime.now(UTC) + timedelta(seconds=5):%FT%T}"
    mode = MODE | {"by_schedule": {at: "full"}}
    change = {"schedule": ["0 4 1 1 *", at], "parameters": [*PARAMETERS, mode]}
    merge = "application/merge-patch+json"
    _done(node.call("PATCH", "/api/v1/jobs/asks", change, Content_Type=merge))
    (ran,) = wait_for(lambda: _rows(node, "asks", "schedule"), PATIENCE, "a run of the schedule")
    _succeeds(fleet, ran["id"])
    assert ran["environment"]["MODE"] == "full"


def _start(node: FleetNode, job: str, **body: object) -> str:
    return node.post(f"/api/v1/jobs/{job}/run", body)["id"]


def _rows(node: FleetNode, job: str, trigger: str = "") -> list[dict]:
    return node.get(f"/api/v1/runs?job={job}&trigger={trigger}")["items"]


def _succeeds(fleet: Fleet, run: str) -> None:
    row = fleet.wait_run(run, seconds=PATIENCE)
    assert row["state"] == "succeeded", row


def _prints(fleet: Fleet, run: str, text: str) -> None:
    _succeeds(fleet, run)
    for node in fleet.alive():
        told = node.call("GET", f"/api/v1/runs/{run}/log").body.decode()
        assert told == text, told


def _done(answer) -> None:
    assert answer.status < 300, (answer.status, answer.body)
