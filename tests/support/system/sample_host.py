"""A host's crontabs in a directory, with a clock that the test sets."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Entry, Inventory, Move, Order, Result, Scan
from croncord.features.discovery.ownership import HostEntries
from croncord.protocol.host_requests import REPLY_BYTES_MAX

APP = "/etc/cron.d/app"
SPOOL = "/var/spool/cron/crontabs"
START = datetime(2026, 3, 4, 5, 6, 20, tzinfo=UTC)


class SampleHost:
    def __init__(self, root: Path) -> None:
        self.now = START
        self.machine = Machine("n1", root=root, now=lambda: self.now)

    def write(self, name: str, content: str | bytes) -> Path:
        path = self.machine.path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def read(self, name: str) -> bytes:
        return self.machine.path(name).read_bytes()

    def wait(self, seconds: float) -> None:
        self.now += timedelta(seconds=seconds)

    def scan(self, **options) -> Inventory:
        """Return the reply as a member decodes it, which enforces its limits."""
        reply = msgspec.msgpack.encode(scan(self.machine, Scan(**options)))
        assert len(reply) <= REPLY_BYTES_MAX
        return msgspec.msgpack.decode(reply, type=Inventory)

    def entries(self, name: str) -> list[Entry]:
        return [it for it in self.scan(is_brief=True).entries if it.file == name]

    def adoptions(self, name: str) -> list[Order]:
        """Return an order for each entry of a file that can be adopted."""
        inventory = self.scan(is_brief=True, drafts="all")
        host = HostEntries(inventory)
        return [
            Order(
                action="adopt",
                job_id=f"job-{it.id}",
                entry=msgspec.structs.replace(
                    host.as_adopted(host.by_id[it.id], ""), fingerprint=it.fingerprint
                ),
            )
            for it in inventory.drafts
            if host.by_id[it.id].file == name
        ]

    def move_all(self, orders, action: str = "adopt", **changes) -> tuple[Result, ...]:
        changed = (msgspec.structs.replace(it, action=action, **changes) for it in orders)
        return move(self.machine, Move(orders=tuple(changed))).results

    def move(self, order: Order, action: str = "adopt", **changes) -> Result:
        return self.move_all([order], action, **changes)[0]

    def adopt(self, name: str, index: int = 0) -> Order:
        order = self.adoptions(name)[index]
        assert self.move(order).outcome == "done"
        return order
