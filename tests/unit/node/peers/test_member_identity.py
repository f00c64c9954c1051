"""A member takes its identity once per process, and reports the copies that it has refused."""

import asyncio
from datetime import UTC, datetime

import msgspec
import pytest

from croncord.errors import OutcomeUnknown
from croncord.node.peers.member_identity import PERIOD_SECONDS, REPORTED_SECONDS, MemberIdentity
from croncord.state.cluster.workers import TakeIdentity
from croncord.state.port import RefusedCopy
from tests.support.backend.services import Backend
from tests.support.backend.solo_replica import SoloReplica
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

NOON = datetime(2026, 12, 1, 12, tzinfo=UTC)


class Replica(SoloReplica):
    def __init__(self):
        super().__init__("n1")
        self.reported = {}
        self.takes = []
        self.unconfirmed = None

    def status(self):
        return msgspec.structs.replace(super().status(), **self.reported)

    async def propose(self, command, **options):
        outcome = await super().propose(command, **options)
        if isinstance(command, TakeIdentity):
            self.takes.append(command.instance)
            if followed_by := self.unconfirmed:
                self.unconfirmed = None
                await super().propose(followed_by)
                raise OutcomeUnknown("not confirmed")
        return outcome


class Member:
    def __init__(self, backend):
        self.replica, self.clock = backend.replica, backend.clock
        self.identity = MemberIdentity(
            name="n1", instance="own", replica=self.replica, clock=self.clock
        )
        self.errors = []
        self.task = None

    def start(self):
        self.task = asyncio.create_task(self.identity.run(self.errors.append))

    def holder(self):
        return self.replica.state.nodes["n1"].instance

    async def run_until(self, condition):
        async def is_true():
            await self.clock.advance(PERIOD_SECONDS)
            return condition()

        await eventually(is_true)

    async def run_for_a_minute(self):
        end = self.clock.monotonic() + 60
        while self.clock.monotonic() < end:
            await self.clock.advance(PERIOD_SECONDS)
            await self.replica.barrier()


@pytest.fixture
async def member(tmp_path):
    backend = await Backend.open(tmp_path, clock=ManualClock(NOON), replica=Replica())
    made = Member(backend)
    yield made
    if made.task:
        made.task.cancel()
        await asyncio.gather(made.task, return_exceptions=True)
    await backend.close()


def take(instance):
    return TakeIdentity(at=NOON, name="n1", instance=instance)


async def test_new_instance_waits_for_a_refusal_for_a_limited_time(member):
    await member.replica.propose(take("own"))
    assert not member.identity.may_be_refused()
    await member.replica.propose(take("original"))
    assert member.identity.may_be_refused()
    await member.clock.advance(15)
    assert not member.identity.may_be_refused()


async def test_identity_is_taken_after_a_reboot_without_delay(member):
    await member.replica.propose(take("before the reboot"))
    member.start()
    await eventually(lambda: member.holder() == "own")


async def test_restart_proposes_nothing(member):
    await member.replica.propose(take("own"))
    member.start()
    await member.run_for_a_minute()
    assert (member.replica.takes, member.errors) == (["own"], [])


async def test_superseded_process_stops_and_does_not_take_the_identity_back(member):
    member.start()
    await eventually(lambda: member.replica.takes)
    await member.replica.propose(take("copy"))
    await member.run_until(member.task.done)
    (error,) = member.errors
    assert "another process is running as node n1" in error.message
    assert member.replica.takes == ["own", "copy"]


async def test_repeating_an_unconfirmed_request_does_not_undo_a_takeover(member):
    member.replica.unconfirmed = take("copy")
    member.start()
    await member.run_until(lambda: member.errors)
    assert member.holder() == "copy"


async def test_new_disk_takes_the_identity_only_after_it_has_registered(member):
    member.replica.reported = {"disk": "a new disk"}
    member.start()
    await member.run_for_a_minute()
    assert not member.replica.takes
    member.replica.reported = {}
    await member.run_until(lambda: member.holder() == "own")


async def test_refused_copy_is_reported_for_an_hour(member):
    copies = {"n2": RefusedCopy("10.0.0.9", 5), "n3": RefusedCopy("10.0.0.8", REPORTED_SECONDS + 1)}
    member.replica.reported = {"refused_copies": copies}
    (check,) = member.identity.checks()
    assert (check.check, check.verdict) == ("duplicate-node", "warning")
    assert check.message == "refused a second process running as n2 from 10.0.0.9"
