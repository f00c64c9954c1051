"""What was sealed with the cluster secret of before is sealed with that of now."""

import asyncio
from contextlib import suppress

import msgspec
import pytest

from croncord.domain.calendar_model import CalendarSource, CalendarSpec
from croncord.domain.notifications.model import (
    CALENDAR_SEAL,
    CHANNEL_SEAL,
    HEARTBEAT_SEAL,
    SMTP_SEAL,
)
from croncord.errors import Forbidden
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.secrets.key_rotation import WorkerKeyRotation, reseal
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from croncord.node.vault import SecretVault
from croncord.state.calendars import PutCalendar
from croncord.state.secrets import Reseal, Resealed, sealed_values
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.backend.workers import BACKEND_SECRET, join
from tests.support.builders import NOON
from tests.support.waiting import eventually

OLD, NEW = b"the secret of before", b"the secret of now"
URL = "https://hooks.example.com/x"
BOTH = SecretVault(NEW, accepted=(OLD,))


@pytest.fixture
async def kept(backend, monkeypatch):
    """Services that sealed one value of each kind with the old secret."""
    old = SecretVault(OLD)
    for service in (backend.secrets, backend.notification_service):
        monkeypatch.setattr(service, "_vault", old)
    await backend.secrets.put(
        ADMIN, SecretDefinition(secret="TOKEN", body={"value": "a value", "tags": ["a"]})
    )
    await backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="chat", body={"kind": "webhook", "url": URL})
    )
    smtp = {"host": "mail.example.com", "sender": "a@example.com", "username": "a"}
    settings = {"smtp": smtp | {"password": "pass"}, "heartbeat": {"url": URL}}
    await backend.notification_service.put_settings(ADMIN, settings)
    source = CalendarSource(
        shown="",
        sealed=old.seal(f"{CALENDAR_SEAL}freeze", URL),
        key_id=old.key_id,
        read_at=NOON,
        next_at=NOON,
    )
    freeze = CalendarSpec(name="freeze")
    await backend.replica.propose(PutCalendar(at=NOON, calendar=freeze, source=source))
    return backend


def state_client(backend):
    return backend.secrets._state_client


async def test_everything_is_encrypted_again_and_decrypts_without_the_old_secret(kept):
    state = kept.replica.state
    report = await reseal(state_client(kept), BOTH, ADMIN)
    assert msgspec.structs.astuple(report) == (5, 0, [], 0, [])
    only_new = SecretVault(NEW)
    opened = {it.name: only_new.open(it.name, it.sealed) for it in sealed_values(state)}
    assert opened == {
        "TOKEN": "a value",
        f"{CHANNEL_SEAL}chat": URL,
        f"{CALENDAR_SEAL}freeze": URL,
        SMTP_SEAL: "pass",
        HEARTBEAT_SEAL: URL,
    }
    assert {it.key_id for it in sealed_values(state)} == {only_new.key_id}
    assert state.secrets["TOKEN"].tags == ("a",)
    digest = state.digest()
    assert msgspec.structs.astuple(await reseal(state_client(kept), BOTH, ADMIN)) == (
        0,
        5,
        [],
        0,
        [],
    )
    assert state.digest() == digest


async def test_what_cannot_be_opened_stays_and_is_named(kept):
    before = kept.replica.state.digest()
    report = await reseal(state_client(kept), SecretVault(NEW), ADMIN)
    names = sorted(
        ["TOKEN", f"{CHANNEL_SEAL}chat", f"{CALENDAR_SEAL}freeze", SMTP_SEAL, HEARTBEAT_SEAL]
    )
    assert msgspec.structs.astuple(report) == (0, 0, names, 0, [])
    assert kept.replica.state.digest() == before


async def test_a_value_that_was_set_meanwhile_is_not_overwritten(kept):
    old = kept.replica.state.secrets["TOKEN"].sealed
    await kept.services.get(SecretService).put(
        ADMIN, SecretDefinition(secret="TOKEN", body={"value": "set meanwhile"})
    )
    values = (Resealed(name="TOKEN", old=old, new=b"x"), Resealed(name="GONE", old=b"", new=b""))
    assert await kept.do(Reseal(at=NOON, key_id="k", values=values)) == 0
    assert SecretVault(OLD).open("TOKEN", kept.replica.state.secrets["TOKEN"].sealed) == (
        "set meanwhile"
    )


async def test_only_admins_reseal(kept):
    with pytest.raises(Forbidden):
        await reseal(state_client(kept), BOTH, OPERATOR)


async def test_the_leader_re_encrypts_worker_keys_by_itself(backend):
    await join(backend, "w1")
    state = backend.replica.state
    (before,) = sealed_values(state)
    vault = SecretVault(NEW, accepted=(BACKEND_SECRET,))
    task = asyncio.create_task(WorkerKeyRotation(state_client(backend), vault).run())
    await eventually(lambda: state.workers["w1"].current.key_id == vault.key_id)
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
    (after,) = sealed_values(state)
    assert SecretVault(NEW).open(after.name, after.sealed) == vault.open(before.name, before.sealed)
