"""Conversion of a member to a worker, when it is started with `--role worker`.

It remains a member until the others have a quorum without it and copies of all its data. Then it
stops accepting runs and finishes its active ones. A single command registers its name as a worker
with a new disk ID. Once it is removed from the Raft group, the process restarts as a worker.

The node keeps its name, labels and data directory. An interrupted change resumes at the next start.
"""

import logging
import secrets
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.daemon.data_dir import DataDir
from croncord.daemon.sole_copies import SoleCopyCheck
from croncord.errors import CronCordError
from croncord.node.agent.agent import Agent
from croncord.node.host.vitals import VitalsProbe
from croncord.service.cluster.membership import MembershipService
from croncord.service.cluster.worker_keys import WorkerKeys
from croncord.state.port import Replica

RETRY_SECONDS: Final = 2.0

log = logging.getLogger(__name__)


async def become_worker(
    *,
    replica: Replica,
    membership: MembershipService,
    keys: WorkerKeys,
    only_here: SoleCopyCheck,
    agent: Agent,
    probe: VitalsProbe,
    node_dir: DataDir,
    clock: Clock,
) -> None:
    """Return once the role change is committed. Until then, log what blocks it."""

    async def check() -> None:
        membership.check_may_leave()
        await only_here.check()

    async def change() -> None:
        await check()
        await replica.transfer_leadership()
        record = node_dir.record()
        disk = record.disk or secrets.token_hex(8)
        node_dir.store_cluster_record(msgspec.structs.replace(record, disk=disk))
        node_dir.store_worker_key(await keys.next_key(replica.status().name, replaces=""))
        await membership.become_worker(disk)

    await _repeat(check, clock)
    probe.withheld = "about to become a worker"
    log.info(
        "this node has stopped accepting runs and will become a worker when its active runs finish"
    )
    await agent.finish()
    await _repeat(change, clock)


async def _repeat(step: Callable[[], Awaitable[None]], clock: Clock) -> None:
    """Retry until the step succeeds."""
    last_message = ""
    while True:
        try:
            await step()
        except CronCordError as error:
            if error.message != last_message:
                last_message = error.message
                log.warning(
                    "this node cannot become a worker yet: %s. %s", error.message, error.hint
                )
            await clock.sleep(RETRY_SECONDS)
        else:
            return
