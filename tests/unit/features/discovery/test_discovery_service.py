"""The inventory, and the previews of adoptions and releases."""

import asyncio
from unittest import mock

import pytest
from msgspec.structs import replace

from croncord.domain.model import Dependency, Target
from croncord.errors import Forbidden, Invalid, NotFound, NotReady
from croncord.features.discovery import operations as ops
from croncord.features.discovery.messages import Entry, Inventory, returned_entries
from croncord.features.discovery.ownership import HostEntries
from croncord.features.imports.operations import ImportWish
from croncord.service import patterns
from croncord.state.cluster.settings import PauseCluster
from tests.support.backend.cron_host import FILE, cron_host
from tests.support.backend.services import ADMIN, OPERATOR

LINE = "* * * * * root report\n"


@pytest.fixture
async def host():
    async with cron_host() as opened:
        yield opened


async def import_file(host, **fields):
    wish = ImportWish(text=host.read(), kind="system-crontab", file=FILE, node="n1", **fields)
    [item] = (await host.backend.imports.run(ADMIN, wish)).answer.items
    return host.backend.state.job_named(item.job)


async def test_the_list_can_be_searched(host):
    host.write("0 3 * * * root pg_dump Shop\n@reboot www-data warm-cache\n")

    async def commands(**query):
        return [it.command for it in await host.entries(**query)]

    assert await commands() == ["pg_dump Shop", "warm-cache"]
    assert await commands(q="shop N1") == ["pg_dump Shop"]
    assert await commands(user="www-data") == ["warm-cache"]
    assert await commands(state="adopted") == []
    assert [it.next_run is None for it in await host.entries()] == [False, True]


async def test_a_node_that_cannot_be_asked_is_named(host):
    host.mode = "off"
    found = await host.service.entries(ADMIN, ops.DiscoveryQuery())

    assert [(it.node, it.status) for it in found.nodes] == [
        ("n1", "off"),
        ("n2", "unreachable"),
        ("n3", "unreachable"),
    ]
    assert all(it.problems for it in found.nodes)
    with pytest.raises(NotReady, match="discovery = off"):
        await host.adopt()


async def test_replies_are_kept_for_a_minute(host):
    await host.entries(refresh=False)
    await host.entries(refresh=False)
    assert host.scans == 1
    await host.entries(refresh=True)
    await host.clock.advance(61)
    await host.entries(refresh=False)
    assert host.scans == 3


async def test_adopted_entries_of_a_node_that_is_down_stay_listed(host):
    await host.adopt()
    await host.settle()
    host.is_up = False

    [entry] = await host.entries()
    assert (entry.state, entry.job, entry.file) == ("adopted", "app-report", FILE)


async def test_looking_and_previewing_change_nothing(host):
    digest = host.backend.state.digest()
    await host.entries()
    preview = await host.adopt(dry_run=True)

    assert (preview.request, preview.items[0].result) == (None, "ready")
    assert "failures are reported to ops" in preview.items[0].notes[-1]
    assert (host.backend.state.digest(), host.read()) == (digest, LINE)
    assert [it.name for it in host.root.iterdir()] == ["etc"]


async def test_preview_validates_only_the_fields_that_an_entry_sets(host):
    with mock.patch.object(patterns, "read_job_fields", wraps=patterns.read_job_fields) as read:
        await host.adopt(dry_run=True)

    [call] = read.call_args_list
    assert {"name", "script", "schedule", "paused"} <= call.args[0].keys()
    assert call.args[0].keys().isdisjoint({"container", "retries", "limits", "for_each"})


async def test_only_admins_are_served(host):
    service = host.service
    for call in (
        service.entries(OPERATOR, ops.DiscoveryQuery()),
        service.adopt(OPERATOR, ops.EntryAdoption(body=ops.AdoptionRequest(node="n1"))),
        service.release(OPERATOR, ops.EntryRelease(body=ops.ReleaseRequest(node="n1"))),
        service.progress(OPERATOR, ops.MoveRef(request="1")),
    ):
        with pytest.raises(Forbidden):
            await call
    assert host.scans == 0


async def test_a_repeated_request_changes_nothing(host):
    [entry] = await host.entries()
    await host.adopt(ids=(entry.id, entry.id), tags=("ops",))
    again = await host.adopt(ids=(entry.id,))

    assert (again.request, [it.result for it in again.items]) == (None, ["unchanged"])
    [job] = host.backend.state.jobs.values()
    assert (job.spec.tags, job.spec.target.nodes) == (("ops",), ("n1",))


async def test_an_entry_that_differs_from_the_preview_is_refused(host):
    host.write(LINE + "0 3 * * * root backup\n0 4 * * * root clean\n")
    preview = (await host.adopt(dry_run=True)).items
    host.write(LINE + "HOME=/srv\n0 3 * * * root backup\n")

    done = await host.adopt(
        ids=tuple(it.id for it in preview), versions={it.id: it.version for it in preview}
    )

    assert [it.result for it in done.items] == ["started", "refused", "refused"]
    assert [it.name for it in host.backend.state.jobs.values()] == ["app-report"]


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"ids": ()}, Invalid),
        ({"ids": ("3fa9c2d1e0",)}, Invalid),
        ({"ids": ("n9:3fa9c2d1e0",)}, NotFound),
    ],
)
async def test_a_wrong_selection_is_rejected(host, body, error):
    with pytest.raises(error):
        await host.adopt(**body)


async def test_nothing_is_adopted_that_would_not_run(host):
    host.mode = "read"
    assert "discovery = read" in (await host.adopt()).items[0].reason
    host.mode = "adopt"
    await host.backend.do(PauseCluster(at=host.clock.now(), paused=True))
    assert "the cluster is paused" in (await host.adopt()).items[0].reason
    assert not host.backend.state.jobs


@pytest.mark.parametrize(("paused", "state"), [(True, "unmanaged"), (False, "conflict")])
@pytest.mark.parametrize("prefix", ["", "old-"])
async def test_an_imported_job_is_used(host, paused, state, prefix):
    job = await import_file(
        host, paused=paused, prefix=prefix, timezone=(await host.entries())[0].timezone
    )
    [entry] = await host.entries()
    assert (entry.state, entry.job) == (state, job.name)

    [item] = (await host.adopt()).items
    await host.wait(100)

    assert (item.job, item.change) == (job.name, "update")
    assert host.backend.state.jobs[job.id].spec.misfire.if_host_was_up
    assert (list(host.backend.state.jobs), host.owners("report", job.name)) == ([job.id], ["job"])


async def test_an_imported_job_keeps_its_edits_and_gets_the_new_schedule(host):
    job = await import_file(host, paused=True)
    await host.backend.services.jobs.patch(ADMIN, job.name, {"script": "report --all\n"})
    host.write("5 * * * * root report\n")

    [item] = (await host.adopt()).items

    spec = host.backend.state.jobs[job.id].spec
    assert (spec.schedule, spec.script) == (("5 * * * *",), "report --all\n")
    assert "from * * * * * to 5 * * * *" in item.warnings[0]
    assert "script" in item.warnings[1]


def with_spec(**fields):
    def falsify(reply):
        drafts = (replace(it, spec=replace(it.spec, **fields)) for it in reply.drafts)
        return replace(reply, drafts=tuple(drafts))

    return falsify


async def test_a_host_cannot_reach_secrets_other_nodes_or_other_jobs(host):
    await host.backend.job("deploy", after=[{"job": "build"}])
    host.falsify = with_spec(
        name="build",
        secrets=("DB",),
        tags=("prod",),
        locks=("db",),
        after=(Dependency(job="deploy"),),
        target=Target(nodes=("n2",), every_node=True),
    )

    [item] = (await host.adopt()).items

    spec = host.backend.state.job_named(item.job).spec
    assert (spec.name, spec.target) == ("build-n1", Target(nodes=("n1",)))
    assert (spec.secrets, spec.tags, spec.locks, spec.after) == ((), (), (), ())


async def test_a_host_cannot_change_a_job_that_runs_elsewhere(host):
    job = await import_file(host, paused=True)
    await host.backend.services.jobs.patch(ADMIN, job.name, {"target": {"nodes": []}})
    host.falsify = with_spec(script="steal\n")

    [item] = (await host.adopt()).items

    assert (item.result, host.backend.state.jobs[job.id].spec.script) == (
        "refused",
        job.spec.script,
    )


async def test_a_foreign_marker_does_not_affect_its_job(host):
    other = await host.backend.job("other", schedule="@daily")
    host.write(f"# CronCord runs this since 2026-01-01T00:00:10Z (job {other.id}): {LINE}")
    await host.release()
    await host.settle()

    assert (host.read(), host.backend.state.jobs[other.id].spec.paused) == (LINE, False)


async def test_the_release_of_an_interval_timer_warns_of_its_early_run(host):
    timer = Entry(
        id="0123456789", kind="timer", file="/t.timer", schedule="OnUnitActiveSec=1h", marker="j1"
    )
    host.falsify = lambda _: Inventory(entries=(timer,))
    [item] = (await host.release(node="n1", dry_run=True)).items

    assert "a run at once" in item.warnings[0]


@pytest.mark.parametrize("is_active", [True, False])
def test_a_marked_timer_has_come_back_if_it_is_active(is_active):
    timer = Entry(id="0123456789", kind="timer", file="/t.timer", command_digest="1", marker="j1")
    adopted = HostEntries(Inventory(entries=(timer,))).as_adopted(timer, "j1")
    timer = replace(timer, is_active=is_active)

    assert returned_entries(adopted, "j1", [timer]) == ([timer] if is_active else [])


async def test_a_reply_beyond_the_limits_is_rejected(host):
    host.falsify = lambda reply: Inventory(entries=(replace(reply.entries[0], command="x" * 1001),))
    found = await host.service.entries(ADMIN, ops.DiscoveryQuery(node="n1"))

    assert (found.items, found.nodes[0].status) == ([], "unreachable")


async def test_simultaneous_adoptions_give_their_jobs_different_names(host):
    host.write("* * * * * root report daily\n0 * * * * root report daily\n")
    requests = (host.adopt(ids=(it.id,)) for it in await host.entries())

    items = [it.items[0] for it in await asyncio.gather(*requests)]

    assert [it.result for it in items] == ["started", "started"]
    assert items[0].job != items[1].job
