"""A synced git source with a notification channel, and checks of what its polls do."""

from contextlib import asynccontextmanager
from unittest import mock

from croncord.domain.notifications.model import NotifySettings
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.sources.sync import SourceSync
from croncord.state.notifications.channels import SetNotifySettings
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN
from tests.support.state.snapshots import through_snapshot


@asynccontextmanager
async def notifying_source(backend):
    chat = {"kind": "webhook", "url": "http://127.0.0.1:1/"}
    await backend.notification_service.put_channel(ADMIN, ChannelDefinition(channel="c", body=chat))
    settings = NotifySettings(channels=("c",))
    await backend.do(SetNotifySettings(at=backend.clock.now(), settings=settings))
    source = await GitSource(backend).create(prune=True, prune_limit=1)
    assert (await source.show()).state == "pending"
    assert (await source.poll()).state == "synced"
    yield source
    state = backend.replica.state
    assert through_snapshot(state).digest() == state.digest()


def names(backend):
    return [job.name for job in backend.replica.state.jobs_by_name()]


def notifications(backend):
    return [it.notice for it in backend.replica.state.deliveries.values()]


def kinds(backend):
    return [it.kind.removeprefix("source_") for it in notifications(backend)]


def other_member(backend):
    other = SourceSync(backend.services)
    other.use_cache(backend.path / "other")
    return other


async def check_idle(backend, shop):
    """Check that a poll plans nothing, and that not even a new leader's poll writes."""
    index = backend.replica.status().commit_index
    await shop.poll()
    with mock.patch.object(backend.services.plans, "prepare_source", side_effect=AssertionError):
        await shop.poll()
    await other_member(backend).poll("shop")
    assert backend.replica.status().commit_index == index
