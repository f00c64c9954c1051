"""Five hosts lose two and go on, lose a third and say so, and come back."""

import json
import re

import pytest

from tests.hosts.faults import all_at_once
from tests.hosts.guarantees import broken_promises, prepare
from tests.hosts.scenario import others
from tests.support.system.ssh_hosts import wait_for

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def host_count():
    return 5


@pytest.fixture(scope="module")
def ticking(scenario):
    return prepare(scenario)


@pytest.fixture(scope="module")
def cookie(scenario):
    """A browser's session, which every node honours."""
    lab = scenario.lab
    token = lab.token_file.read_text().strip()
    answer = lab.curl(lab.hosts[0], "/login", "--data-urlencode", f"token={token}")
    assert answer.status == 303, answer
    return answer.headers["set-cookie"].partition(";")[0]


def test_five_hosts_serve_as_one(scenario):
    lab = scenario.lab
    for host in lab.hosts:
        assert lab.is_ready(host)
        seen = lab.get(host, "/api/v1/cluster")
        assert (seen["voters"], seen["majority"], seen["survives"]) == (5, 3, 2)


def test_two_may_fail_and_a_third_is_said_everywhere(scenario, ticking, cookie):
    lab = scenario.lab
    with scenario.clients():
        unlucky = [lab.leader(), scenario.rng.choice(others(lab, lab.leader()))]
        left = [host for host in lab.hosts if host not in unlucky]
        all_at_once(lab, "kill", unlucky)
        wait_for(lambda: creates(lab, left[0], "with-three"), 60, "three to go on")
        for host in left:
            assert creates(lab, host, f"by-{host.name}")
            assert lab.get(host, "/api/v1/jobs/with-three?stale=allow")["name"] == "with-three"
        scenario.echo(f"{unlucky[0].name} and {unlucky[1].name} down: the others go on")

        third = scenario.rng.choice(left)
        left.remove(third)
        all_at_once(lab, "kill", [third])
        for host in left:
            wait_for(lambda h=host: says_no_quorum(lab, h, cookie), 60, f"{host.name} to say it")
            scenario.echo(f"{third.name} down as well: {host.name} says it in API, CLI and page")
        all_at_once(lab, "boot", [*unlucky, third])
        for host in lab.hosts:
            wait_for(lambda h=host: lab.is_ready(h), 180, f"{host.name} to serve again")
        for host in lab.hosts:
            assert creates(lab, host, f"again-by-{host.name}")
    assert broken_promises(scenario, ticking) == []


def creates(lab, host, name):
    body = {"name": name, "script": "true\n", "schedule": "@manual"}
    return lab.call(host, "POST", "/api/v1/jobs", body).status in (201, 409)


def says_no_quorum(lab, host, cookie):
    """Whether a node says it, in each of its voices; once the API does, the others have to."""
    seen = lab.call(host, "GET", "/api/v1/cluster")
    if seen.status != 200 or seen.json()["quorum"] or seen.json()["leader"]:
        return False
    assert "croncord-stale" in seen.headers
    assert lab.call(host, "GET", "/healthz").status == 200
    assert lab.call(host, "GET", "/readyz").status == 503

    refused = lab.call(host, "POST", "/api/v1/jobs", {"name": "never", "script": "true\n"})
    assert refused.status == 503, refused
    assert "retry-after" in refused.headers
    problem = json.loads(refused.body)
    assert "leader" in problem["title"] + problem["detail"], problem
    assert problem["hint"]

    said = lab.ssh(host, "croncord cluster status; echo exit $?")
    assert "No leader: " in said, said
    assert "no runs start and no changes are accepted" in said
    assert said.rstrip().endswith("exit 3")

    for path in ("/", "/jobs", "/nodes", "/cluster"):
        page = lab.curl(host, path, "--header", f"Cookie: {cookie}")
        text = re.sub(r"<[^>]+>", "", page.body.decode())
        assert page.status == 200, (path, page)
        assert "No leader since" in text, (path, text)
        assert "no other runs start and changes are rejected" in text
    return True
