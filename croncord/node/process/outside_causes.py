"""Corrects a shim's result for what the host did to the script: a shutdown, or an OOM kill."""

import signal
from typing import Any, Final

from croncord.node.process.node_memory import NodeMemory
from croncord.node.shim.cgroup import MEMORY
from croncord.node.shim.order import Order
from croncord.node.shim.usage import NODE_OUT_OF_MEMORY

Result = dict[str, Any]

_INIT_PID: Final = 1
_HOST_STOPPED: Final = "the host shut down and terminated the script"
_SHELL_SIGNAL_BASE: Final = 128


def with_shutdown(
    result: Result, *, terminated_for: str, is_host_stopping: bool, has_rebooted: bool
) -> Result:
    """`terminated_for` says why the daemon has terminated the script; empty if it has not."""
    outcome = result["outcome"]
    sender = result.get("sigterm_from")
    if outcome == "lost" and sender == _INIT_PID:
        terminated_for = _HOST_STOPPED
    if terminated_for and outcome in ("killed", "lost"):
        return result | {"outcome": "node_stopped", "detail": terminated_for}
    if outcome != "exited":
        return result
    # systemd ends login sessions, such as that of `su`, without waiting for the node.
    has_lost_session = is_host_stopping and _died_of(result, signal.SIGTERM, signal.SIGHUP)
    if has_lost_session or (sender is not None and has_rebooted):
        return _noted(result, _HOST_STOPPED, "node_stopped")
    if sender == _INIT_PID:
        return _noted(result, "the system terminated the node's processes", "node_stopped")
    if is_host_stopping:
        note = "the host was shutting down when the script exited"
        return _noted(result, note, outcome) | {"warning": note}
    return result


def with_unseen_reboot(result: Result, order: Order) -> Result:
    """Warn about a result from before a reboot. The shim of an order without `oom_kills` misses that."""
    if result["outcome"] != "exited" or "group" not in order or "oom_kills" in order:
        return result
    note = "the host rebooted before this result was reported, and may have terminated the script"
    return _noted(result, note, "exited") | {"warning": note}


def with_oom_kill(result: Result, order: Order, memory: NodeMemory) -> Result:
    """Use the node's count of OOM kills where the shim has no count for the run alone.

    The node then cannot tell whose process was killed. A script that ends with SIGKILL fails with
    `limit_memory`, and the other active runs get a warning.
    """
    outcome = result["outcome"]
    if outcome == "runner_killed" and memory.dies_whole():
        note = "the kernel kills all processes of this node at once if it runs out of memory"
        return _noted(result, note, outcome)
    has_own_count = outcome != "runner_killed" and MEMORY in (order.get("group") or ())
    if has_own_count or "oom_kills" not in order or memory.oom_kills() <= order["oom_kills"]:
        return result
    if outcome == "exited" and _died_of(result, signal.SIGKILL):
        return _noted(result, f"{NODE_OUT_OF_MEMORY}, and the script was killed", "limit_memory")
    note = f"{NODE_OUT_OF_MEMORY}, and the kernel killed a process that may belong to this run"
    return _noted(result, note, outcome) | {"warning": note}


def _died_of(result: Result, *signals: int) -> bool:
    return any(
        result["signal"] == it or result["exit_code"] == _SHELL_SIGNAL_BASE + it for it in signals
    )


def _noted(result: Result, note: str, outcome: str) -> Result:
    detail = "; ".join(filter(None, (note, result["detail"])))
    return result | {"outcome": outcome, "detail": detail}
