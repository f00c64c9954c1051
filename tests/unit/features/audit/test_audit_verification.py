"""The hash chain of the audit log shows every alteration of a member's database."""

import asyncio
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.audit.hash_chain import append
from croncord.domain.audit.verification import PROBLEMS_LISTED, ChainCheck, parse_anchor
from croncord.errors import Conflict, Forbidden, Unreachable
from croncord.features.audit.verification import AuditVerifier
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.audit_sync import AuditSync
from croncord.state.auth.users import RemoveUser
from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state
from tests.support.audit_tampering import rehashed, stored_entries
from tests.support.backend.services import ADMIN, OPERATOR, Backend
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

START = datetime(2026, 11, 24, 12, tzinfo=UTC)
DAY = timedelta(days=1)


@pytest.fixture
async def member(tmp_path):
    """A member with ten entries after the start of the chain, a day apart."""
    backend = await Backend.open(tmp_path, clock=ManualClock(START))
    for day in range(10):
        await backend.clock.advance(86400)
        await backend.job(f"job-{day}")
    yield backend
    await backend.close()


async def verify(backend, *anchors, peers=None):
    backend.services.peers, backend.services.audit = peers, backend.audit
    return await AuditVerifier(backend.services).verify(ADMIN, anchors)


async def problems(backend, *anchors):
    result = await verify(backend, *anchors)
    found = result.members[0].report.problems
    assert (result.intact, result.anchor is not None) == (not found, not found)
    return [problem.kind for problem in found]


async def alter(backend, directory, change):
    await backend.audit.stop()
    with stored_entries(directory / "audit") as entries:
        entries[:] = change(entries)
    backend.audit = await AuditLog.start(directory / "audit")


def rewritten(entries):
    """Change the first entry of the chain and compute all later hashes again."""
    head = None
    for entry in entries:
        if entry.chain:
            head, entry = append(head, entry if head else replace(entry, by="user:eve"))  # noqa: PLW2901
        yield entry


def appended(entries):
    link = replace(entries[-1].chain, sequence=99)
    return [*entries, rehashed(entries[-1], index=999, chain=link)]


ALTERATIONS = {
    "nothing": (list, []),
    "changed": (lambda e: [*e[:-3], replace(e[-3], by="user:eve"), *e[-2:]], ["changed"]),
    "rehashed": (lambda e: [*e[:-3], rehashed(e[-3], by="user:eve"), *e[-2:]], ["changed"]),
    "newest rehashed": (lambda e: [*e[:-1], rehashed(e[-1], by="user:eve")], ["changed"]),
    "all rewritten": (lambda e: list(rewritten(e)), ["changed"]),
    "removed": (lambda e: e[:-4] + e[-2:], ["missing"]),
    "oldest removed": (lambda e: e[-5:], ["missing"]),
    "truncated": (lambda e: e[:-2], ["truncated"]),
    "emptied": (lambda _: [], ["truncated"]),
    "inserted": (lambda e: [*e, rehashed(e[-3], index=999)], ["inserted"]),
    "appended": (appended, ["inserted"]),
    "inserted without a link": (
        lambda e: [*e, replace(e[-3], index=1, chain=msgspec.UNSET)],
        ["inserted"],
    ),
}


@pytest.mark.parametrize("name", ALTERATIONS)
async def test_an_alteration_of_the_database_is_detected(member, tmp_path, name):
    change, expected = ALTERATIONS[name]
    await alter(member, tmp_path, change)
    assert await problems(member) == expected


async def test_only_an_anchor_detects_that_entries_and_state_were_both_rewritten(member, tmp_path):
    anchor = parse_anchor((await verify(member)).anchor)
    await member.job("later")
    assert await problems(member, anchor) == []
    await alter(member, tmp_path, lambda entries: list(rewritten(entries)))
    state, newest = member.replica.state, member.audit.page(AuditFilter(), limit=1)[0][0]
    state.audit_head = replace(state.audit_head, hash=newest.chain.hash)
    assert await problems(member) == []
    assert await problems(member, anchor) == ["anchor"]


async def test_retention_is_no_problem_but_deleting_younger_entries_is(member, tmp_path):
    await member.audit.flush()
    await member.clock.advance(395 * 86400)
    sweep = asyncio.create_task(member.audit.sweep(member.clock))
    await eventually(lambda: not member.audit.page(AuditFilter(until=START + DAY), limit=1)[0])
    sweep.cancel()
    assert await problems(member) == []
    await alter(member, tmp_path, lambda entries: entries[2:])
    assert await problems(member) == ["missing"]


async def test_rejected_changes_and_entries_with_earlier_times_are_in_the_chain(member):
    at = member.clock.now() - timedelta(days=3, hours=1)
    await member.replica.propose(RemoveUser(at=at, by="user:ada", name="nobody"))
    await member.job("later")
    report = (await verify(member)).members[0].report
    assert (report.first, report.last, report.entries, report.problems) == (1, 15, 15, ())


async def test_stored_entries_from_before_the_chain_are_counted(member, tmp_path):
    await alter(member, tmp_path, lambda entries: [replace(ENTRY, index=0), *entries])
    report = (await verify(member)).members[0].report
    assert (report.unchained, report.problems) == (1, ())


async def test_a_snapshot_carries_the_head(member):
    state = member.replica.state
    assert decode_image(encode_image(copy_state(state), []))[0].audit_head == state.audit_head


async def test_other_members_get_the_head_as_an_anchor_and_must_answer(member):
    class Peers:
        async def verify_audit(self, _http, anchors):
            self.anchors = anchors
            raise Unreachable("n2 does not respond")

    peers, head = Peers(), (await verify(member)).anchor
    result = await verify(member, peers=peers)
    assert peers.anchors == [parse_anchor(head)]
    assert (result.intact, result.anchor) == (False, None)
    assert [it.error for it in result.members] == [None, "n2 does not respond"]


async def test_a_changed_entry_is_not_copied_to_other_members(member, tmp_path):
    class Peers:
        async def audit_days(self, _http):
            return await member.audit.days()

        async def audit_entries(self, _http, day, after):
            return await member.audit.entries_of(day, after)

    await alter(member, tmp_path, ALTERATIONS["changed"][0])
    other = await AuditLog.start(tmp_path / "other")
    await AuditSync(other, Peers(), clock=member.clock, addresses=lambda: {"n1": "n1"}).fill()
    actors = [entry.by for entry in other.page(AuditFilter(action="job"), limit=99)[0]]
    await other.stop()
    assert actors == ["user:ada"] * 9


async def test_verification_needs_an_admin_and_a_chain(member):
    with pytest.raises(Forbidden):
        await member.services.get(AuditVerifier).verify(OPERATOR, [])
    member.replica.state.audit_head = None
    with pytest.raises(Conflict, match="no hash chain"):
        await verify(member)


ENTRY = AuditEntry(index=7, at=START, by="user:äda", address="::1", action="a.b", subject="c")


def test_an_entry_without_a_link_is_stored_without_the_chain_field():
    fields = ["index", "at", "by", "address", "action", "subject", "job_id", "detail", "outcome"]
    assert list(msgspec.msgpack.decode(msgspec.msgpack.encode(ENTRY))) == fields


def test_the_report_counts_all_problems_and_lists_the_first():
    check, head = ChainCheck([], None), None
    for _ in range(200):
        head, entry = append(head, ENTRY)
        check.add(replace(entry, by="user:eve"))
    report = check.finish_database(head, START)
    assert (report.problem_count, len(report.problems)) == (200, PROBLEMS_LISTED)
