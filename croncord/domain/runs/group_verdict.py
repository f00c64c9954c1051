# Replicated state: CONTRIBUTING.md says how to change it.
"""The verdict of a run group, from its finished members. Pure.

The state machine adds one member at a time. Views use `tally_of` with the run history.
"""

from collections.abc import Iterable
from functools import reduce
from typing import Final, Literal, Self

from msgspec.structs import replace

from croncord.domain.model import Value
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import MemberResult, status

Verdict = Literal["success", "tolerated", "nothing", "failure", "skipped"]
"""`tolerated`: dependent jobs start as after a success, although members failed or nodes were down."""
_TEXTS: Final[dict[MemberResult, str]] = {
    "succeeded": "succeeded",
    "nothing": "had nothing to do",
    "failed": "failed",
    "killed": "killed",
    "missed": "missed",
    "absent": "missed because the node was unavailable",
    "left": "skipped because the worker left",
    "stopped": "skipped because the rollout stopped",
    "skipped": "skipped",
}
NODE_UNAVAILABLE: Final = (Reason.NODE_DOWN, Reason.NO_TARGET)


def share_of(limit: int | str | None, size: int) -> int | None:
    """Resolve a number or a percentage of the whole group, which rounds down."""
    return size * int(limit.partition("%")[0]) // 100 if isinstance(limit, str) else limit


def member_result(run: Run) -> MemberResult:
    result = status(run).group
    # `max_failures` can tolerate a node that is down, unless the run was to repair a failure there.
    is_unavailable = result == "missed" and run.is_node_of_group and run.reason in NODE_UNAVAILABLE
    return "absent" if is_unavailable and not run.repeats_failure else result


def counts_as_failure(run: Run) -> bool:
    """Whether a finished member counts against `max_failures`."""
    return member_result(run) == "failed" or bool(run.turn and run.turn.expects_node)


def has_changed_node(run: Run) -> bool:
    """Whether a finished member's script may have done work on its node of an every-node job."""
    has_worked = run.claimed_at is not None and member_result(run) != "nothing"
    return run.is_node_of_group and (has_worked or bool(run.attempts))


class Tally(Value, frozen=True, kw_only=True):
    """The results of a group's finished members."""

    counts: dict[MemberResult, int] = {}  # noqa: RUF012  # a struct: each gets a copy
    failed_canaries: int = 0
    max_failures: int | None = None
    missed_nodes: int = 0
    """The `absent` members that count against `max_failures`."""

    def count(self, *results: MemberResult) -> int:
        return sum(self.counts.get(result, 0) for result in results)

    def with_run(self, run: Run, times: int = 1) -> Self:
        """Count a finished member, or take it back with `times=-1`."""
        result = member_result(run)
        tally = replace(self, counts=self.counts | {result: self.count(result) + times})
        if run.turn is not None and run.turn.expects_node:
            missed_nodes = self.missed_nodes + times
            return replace(tally, missed_nodes=missed_nodes, max_failures=run.turn.max_failures)
        if run.turn is None or result not in ("failed", "killed"):
            return tally
        return replace(
            tally,
            failed_canaries=self.failed_canaries + times * run.turn.is_canary,
            max_failures=run.turn.max_failures,
        )

    @property
    def total(self) -> int:
        return sum(self.counts.values())

    @property
    def failures(self) -> int:
        return self.count("failed") + self.missed_nodes

    @property
    def verdict(self) -> Verdict:
        """The result for dependent jobs, once all members have finished."""
        has_too_many = self.failures > (self.max_failures or 0)
        if has_too_many or self.failed_canaries or self.count("killed", "missed", "stopped"):
            return "failure"
        if self.count("skipped"):  # by a pause, for example, which starts no failure handler
            return "skipped"
        if not self.count("succeeded", "nothing"):  # all nodes were down, or left
            return "failure"
        if self.count("failed", "absent"):
            return "tolerated"
        return "success" if self.count("succeeded") else "nothing"

    @property
    def text(self) -> str:
        """For example "27 succeeded, 3 failed"."""
        return ", ".join(f"{n} {text}" for it, text in _TEXTS.items() if (n := self.count(it)))


def tally_of(finished: Iterable[Run]) -> Tally:
    """Count a group's finished members that no rerun has superseded, oldest first."""
    return reduce(Tally.with_run, finished, Tally())
