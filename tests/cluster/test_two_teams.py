"""Two teams share a node for a day of ordinary work: each does all it needs and learns nothing of the other."""

import re
import urllib.parse
import urllib.request
from datetime import UTC, datetime
from http.cookiejar import CookieJar

import pytest

from croncord.__main__ import main
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

PASSWORD = "correct horse battery"
TEAMS = ("alpha", "bravo")
JOBS = """
[[jobs]]
name = "{team}-load"
schedule = "{minute} * * * *"
tags = ["{team}"]
secrets = ["{key}", "SHARED"]
script = "echo {team}-rows for ${{#{key}}} and ${{#SHARED}}"
target = {{ labels = {{ site = "lab" }} }}

[[jobs]]
name = "{team}-report"
tags = ["{team}"]
after = [{{ job = "{team}-load" }}]
script = "echo {team}-report"
target = {{ labels = {{ site = "lab" }} }}
"""
BREAKS = """
[[jobs]]
name = "{team}-breaks"
tags = ["{team}"]
script = "echo {team}-trouble; exit 3"
target = {{ labels = {{ site = "lab" }} }}
notify = {{ channels = ["{channel}"] }}
"""
READS = [
    *("jobs", "runs", "audit", "secrets", "calendars", "views", "notifications"),
    *("cluster", "nodes", "me", "logs/search?q=e", "timeline/past", "timeline/ahead"),
    *("timeline/coming", "timeline/jobs"),
]
PAGES = ["/", "/jobs", "/runs", "/logs?q=e", "/day", "/audit", "/nodes", "/cluster", "/settings"]
PAGES += ["/find?q=a", "/jobs/new", "/views?listing=jobs"]


class Team:
    """People and programs of a team; keeps all that they are told, wherever they look."""

    def __init__(self, node, name, directory, screen):
        self.node = node
        self.screen = screen
        self.name = name
        self.key = f"{name.upper()}_KEY"
        self.channel = f"chat-{TEAMS.index(name)}"
        self.file = directory / f"{name}.toml"
        self.minute = (datetime.now(UTC).minute + 30) % 60  # so no run is due during the test
        self.told = []
        self.token = ""
        self.csrf = ""
        cookies = urllib.request.HTTPCookieProcessor(CookieJar())
        self.browser = urllib.request.build_opener(cookies)

    def is_let_in(self, sink):
        """What an admin does for a new team."""
        grant = {"role": "operator", "tags": [self.name], "run_as": ["*"], "run_on": ["site=lab"]}
        person = {"name": f"{self.name}-ann", "password": PASSWORD, "grants": [grant]}
        self.node.post("/api/v1/users", person)
        made = self.node.post("/api/v1/tokens", {"name": f"{self.name}-ci", "grants": [grant]})
        self.token = made["token"]
        secret = {"value": f"{self.name}-s3cret", "tags": [self.name]}
        assert self.node.call("PUT", f"/api/v1/secrets/{self.key}", secret).status == 200
        channel = {"kind": "webhook", "url": f"{sink.url}/{self.name}"}
        path = f"/api/v1/notifications/channels/{self.channel}"
        assert self.node.call("PUT", path, channel).status == 200

    def croncord(self, *arguments, status=0):
        """Run a command with the team's token."""
        self.screen.readouterr()
        ended = main(["--url", self.node.url, "--token", self.token, *arguments])
        printed = [text.decode() for text in self.screen.readouterr()]
        assert ended == status, (arguments, printed)
        self.told += printed
        return printed[0]

    def read(self, path):
        """Ask the API with the team's token."""
        answer = self.node.call("GET", f"/api/v1/{path}", Authorization=f"Bearer {self.token}")
        assert answer.status == 200, (path, answer.body)
        self.told.append(answer.body.decode())
        return answer.json()

    def open(self, path, **form):
        """Open a page in the browser, or send a form of it."""
        data = None
        if form:
            data = urllib.parse.urlencode({"csrf_token": self.csrf, **form}).encode()
        with self.browser.open(self.node.url + path, data, timeout=HANG_SECONDS) as answer:
            page = answer.read().decode()
        self.told.append(page)
        found = re.search(r'name="csrf_token" value="([^"]+)"', page)
        self.csrf = found[1] if found else self.csrf
        return page

    def apply(self, *parts):
        """Have the cluster's jobs be those of the team's file."""
        names = {"team": self.name, "key": self.key, "channel": self.channel}
        self.file.write_text("".join(parts).format(minute=self.minute, **names))
        return self.croncord("job", "apply", "-f", str(self.file), "--prune", "--yes")


def morning(team):
    """A file becomes jobs; one is started and what follows it runs."""
    assert "3 to create, 0 unchanged." in team.apply(JOBS, BREAKS)
    assert "3 unchanged." in team.apply(JOBS, BREAKS)
    team.croncord("job", "run", f"{team.name}-load", "--wait")
    (run,) = team.read(f"runs?job={team.name}-load&state=succeeded")["items"]
    length = len(f"{team.name}-s3cret")
    assert team.croncord("run", "log", run["id"]) == f"{team.name}-rows for {length} and 10\n"
    done = f"runs?job={team.name}-report&state=succeeded"
    wait_for(lambda: team.read(done)["items"], what="the job after it")


def noon(team, sink):
    """A job fails, its team is told, looks why and pauses it in the browser."""
    team.croncord("job", "run", f"{team.name}-breaks", "--wait", status=1)

    def notifications():
        return [body for _, path, _, body in sink.requests if path.endswith(f"/{team.name}")]

    wait_for(notifications, what="the notice")
    team.told += [body.decode() for body in notifications()]
    team.open("/login", name=f"{team.name}-ann", password=PASSWORD)
    job = f"/jobs/{team.name}-breaks"
    assert f"{team.name}-<mark>trouble" in team.open("/logs?q=trouble")
    team.open(job)
    assert "paused. Its scheduled runs will be skipped." in team.open(f"{job}/pause", sent="yes")


def afternoon(team):
    """Everybody looks around, wherever there is something to see."""
    for path in PAGES:
        team.open(path)
    for path in READS:
        team.read(path)
    for command in (
        *("job list", "run list", "audit", "secret list", "notification list", "node list"),
        *("job export", "run search e", f"job why {team.name}-load", "cluster status"),
    ):
        team.croncord(*command.split())


def evening(team, other):
    """What is not needed any more goes, and nothing of others; their names lead nowhere."""
    assert f"- delete {team.name}-breaks" in team.apply(JOBS)
    for verb in ("show", "run", "why", "delete"):
        team.croncord("job", verb, f"{other}-load", status=5)


def test_two_teams_share_a_node_for_a_day(tmp_path, capfdbinary):
    with http_sink() as sink, Fleet(tmp_path, 1, "--label", "site=lab") as fleet:
        node = fleet["n1"]
        shared = {"value": "for-both-2", "tags": [*TEAMS]}
        assert node.call("PUT", "/api/v1/secrets/SHARED", shared).status == 200
        teams = [Team(node, name, tmp_path, capfdbinary) for name in TEAMS]
        for team in teams:
            team.is_let_in(sink)
        for team in teams:
            morning(team)
        for team in teams:
            noon(team, sink)
        for team in teams:
            afternoon(team)
        for team, other in zip(teams, reversed(TEAMS), strict=True):
            told = "\n".join(team.told)
            at = told.lower().find(other)
            assert at < 0, (team.name, "was told", told[max(0, at - 300) : at + 100])
            evening(team, other)
        left = {job["name"] for job in node.get("/api/v1/jobs")["items"]}
        assert left == {f"{name}-{what}" for name in TEAMS for what in ("load", "report")}
        events = ["failure"] * len(TEAMS) + ["recovery"] * len(TEAMS)
        wait_for(lambda: sink.events() == events, what="the alerts of the deleted jobs to end")
