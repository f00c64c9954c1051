"""A host that has lost all of its adopted entries, as after a replacement."""

import pytest
from msgspec.structs import replace

from croncord.domain.notifications.text import text
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import Report
from croncord.operations.problems import ProblemsQuery
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.service import ProblemService
from croncord.state.notifications.channels import SetNotifySettings
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from tests.support.backend.cron_host import cron_host
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

LINES = "0 3 29 2 * root backup\n0 4 29 2 * root report\n0 5 29 2 * root prune\n"


@pytest.fixture
async def host():
    """It notifies the webhook `ops` and a chat."""
    async with cron_host() as opened:
        state = opened.backend.state
        state.channels["chat"] = replace(state.channels["ops"], name="chat", kind="slack")
        settings = replace(state.notify_rule, channels=("chat", "ops"))
        await opened.backend.do(SetNotifySettings(at=opened.now(), settings=settings))
        await opened.clock.advance(20)
        opened.write(LINES)
        await opened.adopt()
        await opened.settle()
        yield opened


async def messages(host):
    """Check the host, and return the channel and the notification of each new message."""
    backend, sent = host.backend, []
    host.restart()
    for _ in range(3):
        await host.wait(1)
        state, term = backend.state, backend.replica.status().term
        report = Report(state, Findings(ProblemList(), lambda _: None), host.now())
        for command in await report.commands(term=term, by="node:n1"):
            await backend.do(command)
        sent += [(it.channel, it.notice) for it in state.deliveries.values()]
        results = tuple(DeliveryResult(delivery_id=it, at=host.now()) for it in state.deliveries)
        await backend.do(RecordDeliveries(at=host.now(), term=term, results=results))
    return sorted(sent, key=lambda it: it[0])


async def problems(host):
    query = ProblemsQuery(kind=("adoption",))
    return (await host.backend.services.get(ProblemService).list(ADMIN, query)).items


async def test_each_channel_gets_one_alert_and_one_end_when_the_crontab_is_restored(host):
    marked = host.read()
    host.write("")
    alerts = await messages(host)
    assert [channel for channel, _ in alerts] == ["chat", "ops"]
    for _, alert in alerts:
        assert text(alert).count("Restore its crontabs and timers with CronCord's markers") == 1
    assert {it.notification for it in await problems(host)} == {"Notified chat and ops"}
    assert await messages(host) == []

    host.write(marked)
    ends = await messages(host)
    assert [(name, it.kind) for name, it in ends] == [
        ("chat", "recovery"),
        ("ops", "adoption_recovery"),
    ]
    assert await problems(host) == []


async def test_the_advised_release_ends_the_problems_and_prints_the_lines(host):
    host.write("")
    await messages(host)
    assert {it.advice for it in await problems(host)} == {"croncord discover release --node n1"}
    items = (await host.release(node="n1")).items
    await host.settle()
    assert {it.notes[-1].rpartition(": ")[2] for it in items} == {*LINES.splitlines()}
    assert await problems(host) == []


async def test_one_missing_entry_has_its_own_alert_and_no_advice_to_update(host):
    host.write(host.read().partition("\n")[2])
    assert [channel for channel, _ in await messages(host)] == ["chat", "ops"]
    [problem] = await problems(host)
    assert problem.advice == "croncord discover keep app-backup"
    assert "update" not in problem.detail
