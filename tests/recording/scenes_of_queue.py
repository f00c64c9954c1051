"""Alerts before routine notifications."""

from msgspec.structs import replace

from croncord.domain.notifications.model import Delivery, Notification, Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo
from croncord.state.notifications.backlogs import BACKLOGS
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.deliveries import (
    CHANNEL_ERRORS,
    DeliveryResult,
    RecordDeliveries,
    SendTest,
)
from croncord.state.notifications.outbox import ALERTED
from tests.recording.scene import NOON, Scene, scene
from tests.recording.scenes_of_jobs import webhook
from tests.recording.scenes_of_notifications import listened


def _deliveries(prefix: str, *kinds: str) -> dict[str, Delivery]:
    fields = {"channel": "chat", "created_at": NOON, "next_at": NOON}
    return {
        f"{prefix}{number}": Delivery(
            id=f"{prefix}{number}", notice=Notification(kind=kind, at=NOON), **fields
        )
        for number, kind in enumerate(kinds)
    }


def _record(cluster: Scene, key: str, **fields) -> None:
    result = DeliveryResult(delivery_id=key, at=cluster.now, **fields)
    cluster.do(RecordDeliveries, results=(result,))


@scene
def a_full_queue_and_a_full_history_keep_their_alerts() -> Scene:
    cluster = listened("chat")
    cluster.begin_with(
        deliveries=_deliveries("w", "failure", *["output"] * 4999),
        delivered=_deliveries("d", "failure", *["output"] * 499),
    )
    cluster.do(SendTest, delivery_id="new", channel="chat")
    assert "w0" in cluster.state.deliveries
    assert "d0" in cluster.state.delivered
    assert BACKLOGS.of(cluster.state)["chat"].dropped == 1
    return cluster


@scene
def a_backlog_ends_when_its_deliveries_are_counted() -> Scene:
    cluster = listened("chat")
    cluster.do(PutChannel, channel=replace(webhook("chat"), kind="teams"))
    cluster.begin_with(deliveries=_deliveries("w", *["output"] * 3))
    cluster.wait(3601)
    _record(cluster, "w0")
    assert "chat" in BACKLOGS.of(cluster.state)
    for key in ("w1", "w2"):
        _record(cluster, key, answer="counted", is_unsent=True)
    assert not BACKLOGS.of(cluster.state)
    return cluster


@scene
def a_delivery_to_a_former_destination_stays_queued() -> Scene:
    cluster = listened("chat")
    cluster.begin_with(deliveries=_deliveries("w", "failure"))
    former = cluster.state.channels["chat"]
    cluster.wait(1)
    cluster.do(PutChannel, channel=replace(former, sealed=b"other", updated_at=cluster.now))
    _record(cluster, "w0", channel_saved_at=former.updated_at)
    assert "w0" in cluster.state.deliveries
    _record(cluster, "w0", channel_saved_at=cluster.state.channels["chat"].updated_at)
    assert "w0" not in cluster.state.deliveries
    return cluster


@scene
def a_delivery_without_a_request_ends_the_errors_only_as_the_last() -> Scene:
    cluster = listened("chat")
    cluster.begin_with(deliveries=_deliveries("w", "failure", "failure"))
    _record(cluster, "w0", error="connection refused")
    _record(cluster, "w1", answer="not sent: there is no alert")
    assert "chat" in CHANNEL_ERRORS.of(cluster.state)
    _record(cluster, "w0", answer="not sent: there is no alert")
    assert "chat" not in CHANNEL_ERRORS.of(cluster.state)
    return cluster


@scene
def a_success_ends_an_alert_and_a_later_alert_overtakes_it() -> Scene:
    """The pager gets no output."""
    cluster = listened("program", "pager")
    cluster.do(PutChannel, channel=replace(webhook("pager"), kind="pagerduty"))
    job = cluster.job("a", notify=Notify(on=("failure", "success", "output")))
    for number, state in enumerate((RunState.FAILED, RunState.SUCCEEDED, RunState.FAILED)):
        run = cluster.start(cluster.run(job, str(number)))
        cluster.finish(run, state, excerpt="hello", log=LogInfo(bytes=6, lines=1))
    for channel, expected in (("program", "pending"), ("pager", "dropped")):
        _, success, failure = cluster.state.deliveries.alerts(channel)
        _record(cluster, failure.id)
        found = cluster.state.delivered.get(success.id, success)
        assert found.state == expected
    assert not cluster.state.deliveries.routine("pager")
    return cluster


@scene
def a_program_keeps_an_overtaken_success_and_a_chat_does_not() -> Scene:
    cluster = listened("program", "chat")
    cluster.do(PutChannel, channel=replace(webhook("chat"), kind="slack", style="events"))
    job = cluster.job("a", notify=Notify(on=("failure", "success")))
    for number, state in enumerate((RunState.SUCCEEDED, RunState.FAILED)):
        cluster.finish(cluster.start(cluster.run(job, str(number))), state)
    for channel in ("program", "chat"):
        (failure,) = cluster.state.deliveries.alerts(channel)
        _record(cluster, failure.id)
    (success,) = cluster.state.deliveries.values()
    _record(cluster, success.id)
    assert (success.channel, len(ALERTED.of(cluster.state))) == ("program", 2)
    return cluster
