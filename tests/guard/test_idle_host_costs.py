"""The periodic check of a host without changes, counted in processes and system calls."""

import os

import pytest

from croncord.features.discovery.messages import Scan
from tests.support.system.checked_host import CheckedHost
from tests.support.system.sample_host import APP

pytestmark = pytest.mark.guard


async def test_idle_checks_start_no_process_and_cost_nothing_per_line(tmp_path, monkeypatch):
    stat, calls, counts = os.stat, [], []

    def counted_stat(path, **options):
        calls.append(path)
        return stat(path, **options)

    for lines in (2, 20):
        host = CheckedHost(tmp_path / str(lines), monkeypatch)
        host.write(APP, "".join(f"{it} 3 * * * root task-{it}\n" for it in range(lines)))
        orders = host.adoptions(APP)
        host.move_all(orders)
        request = Scan(
            retargeted=(), job_names=tuple((it.job_id, it.job_id) for it in orders), is_brief=True
        )
        await host.settle(request)
        host.subprocesses = 0
        calls.clear()
        with monkeypatch.context() as patch:
            patch.setattr(os, "stat", counted_stat)
            for _ in range(50):
                await host.clock.advance(60)
                assert sum(bool(it.marker) for it in (await host.check(request)).entries) == lines
        assert host.subprocesses == 0
        counts.append(len(calls) / 50)
    assert 0 < counts[1] <= counts[0] < 200
