"""Channels and notices: what is told of runs and of silence, and how it gets there."""

from croncord.domain.model import Retries, Target
from croncord.domain.notifications.model import Delivery, Notification, Notify, NotifySettings
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.channels import DeleteChannel, PutChannel, SetNotifySettings
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries, SendTest
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.runs.backfills import Backfill
from tests.recording.scene import NOON, Scene, scene
from tests.recording.scenes_of_jobs import webhook


def listened(*channels: str, **fields) -> Scene:
    """Return a cluster that tells these channels of everything."""
    told = Scene()
    for name in channels:
        told.do(PutChannel, channel=webhook(name))
    told.do(SetNotifySettings, settings=NotifySettings(channels=channels, **fields))
    return told


@scene
def channels() -> Scene:
    """Made, named by settings and jobs, removed with what waits for them."""
    told = Scene()
    told.do(SetNotifySettings, settings=NotifySettings(channels=("chat",)))
    told.do(PutChannel, channel=webhook("chat"))
    told.do(PutChannel, channel=webhook("chat"))
    told.do(PutChannel, channel=webhook("page"))
    told.do(SetNotifySettings, settings=NotifySettings(channels=("chat",)))
    told.job("a", notify=Notify(channels=("page",)))
    for channel in ("chat", "chat", "gone"):
        told.do(SendTest, delivery_id="test", channel=channel)
    told.do(SendTest, delivery_id="other", channel="page")
    for name in ("chat", "page", "gone"):
        told.do(DeleteChannel, name=name)
    told.do(SetNotifySettings, settings=NotifySettings())
    told.do(DeleteChannel, name="chat")
    return told


@scene
def a_channel_that_is_not_there() -> Scene:
    """Nothing is told of what goes there."""
    told = Scene()
    told.begin_with(notify_settings={"cluster": NotifySettings(channels=("gone",))})
    told.finish(told.start(told.run(told.job("a"))), RunState.FAILED)
    return told


@scene
def as_many_channels_as_there_may_be() -> Scene:
    told = Scene()
    told.begin_with(channels={f"c{number}": webhook(f"c{number}") for number in range(200)})
    told.do(PutChannel, channel=webhook("c1"))
    told.do(PutChannel, channel=webhook("one-more"))
    return told


@scene
def trouble_and_its_end() -> Scene:
    """Each failure, then one recovery; by lane, by kind, muted, and as a job says itself."""
    told = listened("chat", "page")
    usual = told.job("a", overlap="allow", retries=Retries(count=1))
    for state in (RunState.FAILED, RunState.KILLED, RunState.TIMED_OUT, RunState.SUCCEEDED):
        run = told.run(usual, f"{state}")
        while run.is_open:
            run = told.finish(told.start(run), state, excerpt="x" * 1200, detail="y" * 600)
    told.finish(told.start(told.run(usual, "good again")))
    lost = told.conclude(told.start(told.run(usual, "lost")), RunState.LOST, Reason.NODE_DOWN)
    told.finish(lost)
    fields = {"on": ("failure",), "channels": ("page", "page"), "muted": False}
    picky = told.job("picky", overlap="allow", notify=Notify(**fields))
    told.finish(told.start(told.run(picky)), RunState.FAILED)
    told.finish(told.start(told.run(picky, "2")))  # nobody is told of recoveries
    muted = told.job("muted", overlap="allow", notify=Notify(muted=True))
    told.finish(told.start(told.run(muted)), RunState.FAILED)
    everywhere = told.job("everywhere", target=Target(every_node=True))
    run = told.run(everywhere)
    for each in told.state.runs_of_job(everywhere.id):
        told.finish(told.start(each, each.target), RunState.FAILED)
    told.job("everywhere")  # it has one lane now
    told.do(DeleteJob, job_id=muted.id)
    assert run.shard_count == 3
    return told


@scene
def ticks_that_were_missed() -> Scene:
    """Those of one minute share a notice until somebody tries to deliver it."""
    told = listened("chat")
    job = told.job("a")

    def miss(times: int) -> None:
        """Miss ticks in the same minute of the cluster's time."""
        for _ in range(times):
            told.tick(job, state=RunState.MISSED, reason=Reason.LATE)

    told.wait(600)
    miss(3)
    delivery = next(iter(told.state.deliveries.values()))

    def record(**fields) -> None:
        result = DeliveryResult(**{"delivery_id": delivery.id, "at": told.now, **fields})
        told.do(RecordDeliveries, results=(result,))

    record(error="nobody there")
    miss(2)
    record(more=1)  # one more was added while it was handed over
    miss(2)
    record(delivery_id="unknown")
    return told


@scene
def deliveries() -> Scene:
    """Tried again ever more rarely, kept a day, confirmed once."""
    told = listened("chat")
    told.do(SendTest, delivery_id="refused", channel="chat")
    told.do(SendTest, delivery_id="unreached", channel="chat")
    for number in range(12):
        results = [
            DeliveryResult(delivery_id="refused", at=told.now, error="x" * 600, reached=True),
            DeliveryResult(delivery_id="unreached", at=told.now, error="nobody there"),
        ]
        told.do(RecordDeliveries, results=tuple(results))
        told.wait(60 * number)
    told.do(RecordDeliveries, results=(DeliveryResult(delivery_id="refused", at=told.now),))
    told.do(RecordDeliveries, results=(DeliveryResult(delivery_id="refused", at=told.now),))
    told.wait(24 * 3600)
    late = DeliveryResult(delivery_id="unreached", at=told.now, error="nobody there")
    told.do(RecordDeliveries, results=(late,))
    told.do(SendTest, delivery_id="refused", channel="chat")  # the same one twice is one
    told.term = 2
    told.do(RecordDeliveries, results=())
    told.term = 1
    told.do(RecordDeliveries, results=())
    told.do(RaiseAlarms)
    return told


@scene
def more_deliveries_than_are_kept() -> Scene:
    told = listened("chat")
    notification = Notification(kind="test", at=NOON)
    fields = {"channel": "chat", "notice": notification, "created_at": NOON, "next_at": NOON}
    told.begin_with(
        deliveries={f"w{number}": Delivery(id=f"w{number}", **fields) for number in range(5000)},
        delivered={f"d{number}": Delivery(id=f"d{number}", **fields) for number in range(500)},
    )
    told.do(SendTest, delivery_id="new", channel="chat")
    return told


@scene
def alarms() -> Scene:
    """Of jobs that are late and runs that take too long, while that is true and was not told."""
    told = listened("chat")
    slow = Notify(too_long_seconds=30)
    job = told.job("a", overlap="allow", expect_within_seconds=60, notify=slow)
    plain = told.job("plain", overlap="allow")

    def alarm(late: tuple[str, ...] = (), too_long: tuple[str, ...] = ()) -> None:
        told.do(RaiseAlarms, late=late, too_long=too_long)

    run = told.start(told.run(job))
    other = told.start(told.run(plain))
    alarm((job.id, "id-gone", plain.id), (run.id, other.id, "unknown"))
    told.wait(61)
    alarm((job.id,), (run.id, other.id))
    alarm((job.id,), (run.id,))
    told.finish(run)
    past = (told.now,)
    told.do(Backfill, job_id=job.id, backfill_id="x", ticks=past)
    told.wait(61)
    alarm((job.id,))
    filled = next(iter(told.state.runs_of_job(job.id)))
    told.finish(told.start(filled))  # says nothing about the present
    for paused in (True, False):
        told.do(PauseJob, job_id=job.id, paused=paused)
        told.wait(61)
        alarm((job.id,))
    told.job("a", overlap="allow", expect_within_seconds=90)
    told.job("a", overlap="allow")
    quiet = told.job("quiet", notify=Notify(on=("failure",)), expect_within_seconds=1)
    told.wait(2)
    alarm((quiet.id,))
    waits = told.run(told.job("waits", notify=slow))
    alarm((), (waits.id,))
    deleted = told.start(told.run(told.job("deleted", schedule=("@manual",), notify=slow)))
    told.do(DeleteJob, job_id="id-deleted")
    told.wait(60)
    alarm((), (deleted.id,))
    return told


@scene
def a_success_ends_a_late_alert() -> Scene:
    """A backfill does not. A job that does not notify of being late sends no recovery."""
    cluster = listened("chat")
    for name, on in (("late", ("late", "recovery")), ("quiet", ("recovery",))):
        job = cluster.job(name, expect_within_seconds=10, notify=Notify(on=on))
        cluster.wait(11)
        cluster.do(RaiseAlarms, late=(job.id,))
        cluster.do(Backfill, job_id=job.id, backfill_id="old", ticks=(NOON,))
        cluster.finish(cluster.start(*cluster.state.runs_of_job(job.id)))
        cluster.finish(cluster.start(cluster.run(job)))
    assert [it.notice.kind for it in cluster.state.deliveries.values()] == ["late", "recovery"]
    return cluster


@scene
def the_end_of_a_run_leaves_another_run_too_long() -> Scene:
    cluster = listened("chat")
    job = cluster.job("a", overlap="allow", notify=Notify(too_long_seconds=10))
    first, second = (cluster.start(cluster.run(job, key)) for key in "ab")
    cluster.wait(11)
    cluster.do(RaiseAlarms, too_long=(first.id, second.id))
    cluster.finish(first)
    assert cluster.state.watches[job.id].long_runs == (second.id,)
    return cluster
