"""The client against small servers that misbehave as nodes do."""

import asyncio
import contextlib
import socket
import ssl
from unittest import mock

import pytest
from aiohttp import web
from yarl import URL

from croncord import errors
from croncord.client import AsyncClient
from croncord.client.connection import Connection, find_connection
from croncord.client.http import Transport
from croncord.client.typed import path_for
from croncord.client.wire import target
from croncord.operations import Input, Operation
from croncord.operations.jobs import LIST_JOBS, PUT_JOB, RUN_JOB, JobsQuery, JobStart, JobUpdate
from croncord.web.listen import listen
from tests.support.backend.peer_server import free_port
from tests.support.certificates import AUTHORITY, OUTSIDER, node_tls, plain_authority
from tests.support.waiting import HANG_SECONDS, eventually


class FakeNode:
    """Answers in the order it was told to, and keeps what it was asked."""

    def __init__(self, *answers):
        self.answers = list(answers)
        self.asked = []
        self.url = None

    async def handle(self, request):
        self.asked.append(request)
        self.body = await request.read()
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if answer == "break":
            request.transport.close()
            return web.Response()
        if callable(answer):
            return await answer(request)
        status, body = answer
        kind = "application/problem+json" if status >= 400 else "application/json"
        return web.json_response(body, status=status, content_type=kind)


def problem(status, title, **more):
    return status, {"title": title, "status": status, "detail": f"it is {title}", **more}


TOKEN = "secret"
NO_LEADER = problem(503, "No leader")
OK = (200, {"fine": True})


@pytest.fixture
async def start(aiohttp_server):
    async def start(*answers):
        node = FakeNode(*answers)
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", node.handle)
        node.url = (await aiohttp_server(app)).make_url("").origin()
        return node

    return start


@pytest.fixture
def dead_url():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return URL(f"http://127.0.0.1:{s.getsockname()[1]}")


@pytest.fixture(autouse=True)
def short_pause(monkeypatch):
    monkeypatch.setattr("croncord.client.http._PAUSE_SECONDS", 0.01)


def client_of(*urls, token=TOKEN, patience_seconds=HANG_SECONDS):
    return Transport(Connection(urls=urls, token=token), patience_seconds=patience_seconds)


async def send(client, method, **options):
    return (await client.call(Operation(f"{method} /x", Input, dict, ""), Input(), **options)).json


async def test_the_token_and_the_body_arrive(start):
    node = await start(OK)
    client = client_of(node.url)
    assert (
        await client.call(PUT_JOB, JobUpdate(job="a", body={"name": "a"}), if_match=3)
    ).json == {"fine": True}
    (asked,) = node.asked
    assert asked.headers["Authorization"] == "Bearer secret"
    assert asked.headers["If-Match"] == '"3"'
    assert node.body == b'{"name":"a"}'


async def test_without_a_token_none_is_sent(start):
    node = await start(OK)
    client = client_of(node.url, token="")
    await send(client, "GET")
    assert "Authorization" not in node.asked[0].headers


async def test_a_dead_node_is_passed_over_and_not_tried_again(start, dead_url):
    node = await start(OK)
    client = client_of(dead_url, node.url)
    await send(client, "POST")
    assert client._urls[0] == node.url


async def test_an_unreachable_cluster_is_reported_at_once_with_every_url(dead_url):
    client = client_of(dead_url)
    with pytest.raises(errors.Unreachable, match=str(dead_url)) as caught:
        await send(client, "GET")
    assert "croncord serve" in caught.value.hint


async def test_an_election_is_outlasted_even_by_a_change(start):
    node = await start(NO_LEADER, NO_LEADER, OK)
    client = client_of(node.url)
    assert await send(client, "POST") == {"fine": True}
    assert len(node.asked) == 3


async def test_a_node_without_a_leader_is_followed_by_one_that_has_one(start):
    lonely, node = await start(NO_LEADER), await start(OK)
    client = client_of(lonely.url, node.url)
    await send(client, "POST")
    assert (len(lonely.asked), len(node.asked)) == (1, 1)


async def test_patience_ends(start):
    node = await start(NO_LEADER)
    client = client_of(node.url, patience_seconds=0.3)
    with pytest.raises(errors.NoLeader, match="it is No leader"):
        await send(client, "GET")


async def test_a_read_whose_answer_got_lost_is_repeated(start):
    node = await start("break", OK)
    client = client_of(node.url)
    assert await send(client, "GET") == {"fine": True}


async def test_a_change_whose_answer_got_lost_is_not_repeated(start):
    node = await start("break", OK)
    client = client_of(node.url)
    with pytest.raises(errors.OutcomeUnknown, match="may or may not"):
        await send(client, "POST")
    assert len(node.asked) == 1


async def test_a_change_that_is_harmless_to_repeat_is_repeated(start):
    node = await start("break", problem(504, "Outcome unknown", outcome="unknown"), OK)
    client = client_of(node.url)
    assert await send(client, "POST", is_idempotent=True) == {"fine": True}


async def test_a_change_without_a_known_outcome_is_reported_as_that(start):
    node = await start(problem(504, "Outcome unknown", outcome="unknown"))
    client = client_of(node.url)
    with pytest.raises(errors.OutcomeUnknown):
        await send(client, "POST")
    assert len(node.asked) == 1


async def test_the_key_changes_after_a_refusal_but_never_after_a_lost_response(start):
    node = await start(NO_LEADER, "break", NO_LEADER, OK)
    client = client_of(node.url)
    await send(client, "PUT")
    refused, *later = (it.headers["Idempotency-Key"] for it in node.asked)
    assert refused != later[0] == later[1] == later[2]


@pytest.mark.parametrize("then", ["break", NO_LEADER, problem(409, "Conflict")])
async def test_any_failure_after_a_lost_response_is_an_unknown_outcome(start, then):
    first, second = await start("break"), await start(then)
    client = client_of(first.url, second.url, patience_seconds=0)
    with pytest.raises(errors.OutcomeUnknown, match="may or may not"):
        await send(client, "PUT")


@pytest.mark.parametrize("status", [502, 503, 504])
async def test_only_safe_requests_are_repeated_after_an_error_of_a_load_balancer(start, status):
    node = await start((status, {}), (status, {}), OK)
    client = client_of(node.url)
    with pytest.raises(errors.OutcomeUnknown):
        await send(client, "POST")
    assert await send(client, "GET") == OK[1]


def run_in(state, **more):
    return 200, {"id": "r", "state": state, "outcome": {"state": state, "run": "r"}, **more}


async def wait_on(*nodes):
    client = AsyncClient([str(it.url) for it in nodes], token=TOKEN)
    return (await client.runs.wait("r", timeout_seconds=HANG_SECONDS)).outcome.state


@pytest.mark.parametrize(("status", "body"), [run_in("running"), problem(404, "Not found")])
async def test_a_wait_leaves_a_partitioned_node(start, status, body):
    async def stale(_):
        return web.json_response(body, status=status, headers={"Croncord-Stale": "9"})

    assert await wait_on(await start(stale), await start(run_in("failed"))) == "failed"


async def test_an_unknown_state_ends_a_wait_only_if_the_run_has_finished(start):
    node = await start(run_in("suspended"), run_in("evicted", finished_at="2030-01-01T00:00:00Z"))
    assert await wait_on(node) == "evicted"


async def test_a_wait_outlasts_a_restart_of_the_only_node(dead_url):
    async def come_up_late():
        await eventually(lambda: attempts.call_count > 2, "two refused connections")
        app = web.Application()
        app.router.add_get("/x", FakeNode(OK).handle)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", dead_url.port).start()
        return runner

    client = client_of(dead_url)
    with mock.patch.object(client, "_once", wraps=client._once) as attempts:
        starting = asyncio.create_task(come_up_late())
        assert await send(client, "GET", retry_unreachable_seconds=HANG_SECONDS) == {"fine": True}
    await (await starting).cleanup()


async def test_all_pages_of_a_list_are_read(start):
    pages = {"": (["a", "b"], "2"), "2": (["c"], None)}

    async def page(request):
        items, cursor = pages[request.query.get("cursor", "")]
        return web.json_response({"items": items, "next_cursor": cursor})

    node = await start(page)
    client = client_of(node.url)
    assert (await client.call_all(LIST_JOBS, JobsQuery(q="w o"))).json == ["a", "b", "c"]
    assert node.asked[0].query == {"q": "w o", "limit": "1000"}


async def test_no_more_items_are_requested_than_wanted(start):
    async def page(request):
        return web.json_response({"items": ["x"] * int(request.query["limit"]), "next_cursor": "n"})

    node = await start(page)
    client = client_of(node.url)
    assert len((await client.call_all(LIST_JOBS, JobsQuery(), at_most=1030)).json) == 1030
    assert [asked.query["limit"] for asked in node.asked] == ["1000", "30"]


async def test_an_old_copy_is_remembered_as_such(start):
    async def stale(_):
        return web.json_response({}, headers={"Croncord-Stale": "12.5", "Croncord-Node": "n2"})

    node = await start(stale)
    client = client_of(node.url)
    await send(client, "GET")
    assert client.stale == ("n2", "12.5")


async def test_another_program_that_answers_is_not_mistaken_for_a_node(start):
    async def page(_):
        return web.Response(text="<html>hello</html>", content_type="text/html")

    node = await start(page)
    client = client_of(node.url)
    with pytest.raises(errors.ConfigError, match="does not appear to be a CronCord node"):
        await send(client, "GET")


async def test_a_redirect_is_not_followed_with_the_token(start):
    other = await start(OK)

    async def elsewhere(_):
        raise web.HTTPFound(str(other.url))

    node = await start(elsewhere)
    client = client_of(node.url)
    with pytest.raises(errors.ConfigError):
        await send(client, "GET")
    assert other.asked == []


@pytest.mark.parametrize("name", ["a b", "ä/ö", "50%", "?q=1", "#", "..", "a&b", "日本"])
def test_any_name_arrives_as_one_part_of_the_path(name):
    path = target(URL("http://h:1"), path_for(RUN_JOB, JobStart(job=name)), {})
    assert len(path.raw_path.split("/")) == 6
    assert path.parts[-2:] == (name.replace("/", "/"), "run") or name == "ä/ö"


def trusting(authority):
    return ssl.create_default_context(cadata=authority.pem.decode())


@pytest.fixture
def authority():
    return AUTHORITY


@pytest.fixture
async def https(tmp_path, authority):
    """Serve a fine answer with a certificate; returns the port."""

    async def fine(_request):
        return web.json_response(OK[1])

    app = web.Application()
    app.add_routes([web.get("/x", fine)])
    port, tls = free_port(), node_tls(tmp_path, authority=authority)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(await listen(app, "127.0.0.1", port, tls))
        yield port


async def ask(url, tls=None):
    connection = Connection(urls=(URL(url),), token=TOKEN, tls=tls)
    client = Transport(connection)
    return await send(client, "GET")


async def test_a_node_whose_ca_is_trusted_answers(https):
    assert await ask(f"https://127.0.0.1:{https}", trusting(AUTHORITY)) == OK[1]


@pytest.mark.parametrize("authority", [plain_authority()])
async def test_the_ca_of_the_nodes_is_sufficient(https, tmp_path):
    url = f"https://127.0.0.1:{https}"
    given = find_connection(url, TOKEN, {}, str(tmp_path / "ca.pem"))
    left_by_the_node = find_connection(url, TOKEN, {"CRONCORD_DATA_DIR": str(tmp_path)})
    for connection in (given, left_by_the_node):
        assert await ask(url, connection.tls) == OK[1]


@pytest.mark.parametrize("tls", [None, trusting(OUTSIDER)])
async def test_a_certificate_of_an_unknown_ca_says_how_to_give_it(https, tls):
    with pytest.raises(
        errors.Unreachable, match="not signed by a trusted certificate authority"
    ) as caught:
        await ask(f"https://127.0.0.1:{https}", tls)
    assert "--ca FILE or CRONCORD_CA_FILE" in caught.value.hint


async def test_a_certificate_for_another_address_names_the_address(https):
    with pytest.raises(errors.Unreachable, match=r"0\.0\.0\.0") as caught:
        await ask(f"https://0.0.0.0:{https}", trusting(AUTHORITY))
    assert "address listed in the certificate" in caught.value.hint


async def test_http_to_an_https_port_gets_the_hint_to_write_https(https):
    with pytest.raises(errors.Malformed, match="speaks HTTPS") as caught:
        await ask(f"http://127.0.0.1:{https}")
    assert "https://" in caught.value.hint


async def test_https_to_an_http_port_gets_the_hint_to_write_http(start):
    node = await start(OK)
    with pytest.raises(errors.Unreachable, match="TLS") as caught:
        await ask(str(node.url).replace("http:", "https:"))
    assert "http://" in caught.value.hint
