"""What scheduling reads of the nodes' reports, by node name."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.vitals import NodeReport, OffPeriods


class ReportIndex:
    """See `croncord.scheduler.planner_input.PlannerInput`. Empty and false values are left out."""

    def __init__(self, reports: Iterable[NodeReport] = ()) -> None:
        self.offsets_ms: dict[str, int] = {}
        self.pressed: dict[str, str] = {}
        self.with_disk_problems: dict[str, bool] = {}
        self.users: dict[str, UnixUsers] = {}
        self.faults: dict[str, Collection[str]] = {}
        self.off_periods: dict[str, OffPeriods] = {}
        self.holding_cpu: dict[str, bool] = {}
        self.without_cpu_limits: dict[str, bool] = {}
        self.caught_up: dict[str, bool] = {}
        self.members_of_workers: dict[str, str] = {}
        for report in reports:
            self.put(report)

    def put(self, report: NodeReport) -> None:
        it = report.vitals
        entries: tuple[tuple[dict[str, Any], object], ...] = (
            (self.offsets_ms, report.clock_offset_ms),
            (self.pressed, it.pressure),
            (self.with_disk_problems, any(check.check == "disks" for check in it.checks)),
            (self.users, it.users),
            (self.faults, it.faults),
            (self.off_periods, it.off_periods),
            (self.holding_cpu, it.holds_cpu),
            (self.without_cpu_limits, not it.holds_cpu),
            (self.caught_up, it.is_caught_up),
            (self.members_of_workers, it.member),
        )
        for index, value in entries:
            if value:
                index[it.name] = value
            else:
                index.pop(it.name, None)

    def remove(self, name: str) -> None:
        for index in vars(self).values():
            index.pop(name, None)


class IndexedReports(Sequence[NodeReport]):
    """All reports, which are listed only for a reader that needs more than their index."""

    def __init__(self, by_node: ReportIndex, read: Callable[[], Sequence[NodeReport]]) -> None:
        self.by_node = by_node
        self._read = read

    @cached_property
    def _reports(self) -> Sequence[NodeReport]:
        return self._read()

    def __getitem__(self, position: Any) -> Any:
        return self._reports[position]

    def __iter__(self) -> Iterator[NodeReport]:
        return iter(self._reports)

    def __len__(self) -> int:
        return len(self._reports)


def index_of(reports: Sequence[NodeReport]) -> ReportIndex:
    return reports.by_node if isinstance(reports, IndexedReports) else ReportIndex(reports)
