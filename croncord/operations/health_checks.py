"""Cluster health checks, with advice, based on one node's view of the cluster.

The web UI, `cluster status`, `doctor`, `/readyz`, `/metrics` and the systemd status all use this
result.
"""

import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Literal, NamedTuple

import msgspec

from croncord.domain.divergence import superseded_check
from croncord.domain.health import NAMES_SHOWN, Health, HealthCheck, Verdict, named
from croncord.operations.check_table import AWAITED, LASTING
from croncord.operations.cluster import ClusterFacts, ClusterView, Elsewhere
from croncord.operations.nodes import NodeView, return_command
from croncord.protocol.capability_faults import FAULT_CHECKS, MOUNTS
from croncord.text.format import count, plural

CLOCK_WARNING_MS = 500
CLOCK_LIMIT_MS = 5000
"""Nodes with a larger clock offset get no runs."""
DISK_WARNING_PERCENT = 85
DISK_LIMIT_PERCENT = 95
LAG_ENTRIES = 1000
LAG_WARNING_SECONDS = 10
LAG_LIMIT_SECONDS = 60
_DETAILED_CHECKS = frozenset({"delay", "jobs", *LASTING})
"""These have results of their own, which say more than the count of their open problems."""
_SAID_ELSEWHERE = frozenset({"quorum", "spare", "pause", "jobs"})
"""The checks for which the overview and `status` have a heading, a note or the problem list."""


class Result(NamedTuple):
    """A check's result, and the nodes that it is about."""

    check: HealthCheck
    nodes: Sequence[str] = ()


def judge(cluster: ClusterFacts) -> Health:
    """Evaluate the response of `GET /api/v1/cluster`."""
    checks = tuple(_checks(cluster))
    title, detail = _summary(cluster, checks)
    return Health(_worst_verdict(checks), title, f"{detail}.", checks)


def _worst_verdict(checks: Sequence[HealthCheck]) -> Verdict:
    """Ignore `spare`: a single node is healthy, although it cannot tolerate a failure."""
    verdicts = {check.verdict for check in checks if check.check != "spare"}
    if "bad" in verdicts:
        return "bad"
    return "warning" if "warning" in verdicts else "ok"


def has_leader(cluster: ClusterFacts) -> bool:
    """Return whether the cluster has a leader and a quorum."""
    return bool(cluster.leader and cluster.quorum)


def voters_in(nodes: Sequence[NodeView]) -> list[NodeView]:
    return [node for node in nodes if node.role not in {"observer", "worker"}]


def is_expected(node: NodeView) -> bool:
    """Return whether a node counts for health; an ephemeral worker counts only while it is up."""
    return node.state == "up" or not node.ephemeral_seconds


def nodes_up(cluster: ClusterFacts) -> str:
    """Return a text such as "3 nodes up" or "2 of 3 nodes up"."""
    nodes = [it for it in cluster.nodes if is_expected(it)]
    up = sum(it.state != "down" for it in nodes)
    expected = len(nodes) + len(cluster.awaited_nodes)
    total = count(expected, "node")
    return f"{total} up" if up == expected else f"{up:,} of {total} up"


def unlisted_checks(cluster: ClusterView) -> list[HealthCheck]:
    """Return the failed checks that are no problem, or have not lasted long enough to be one."""
    known = _SAID_ELSEWHERE | {it.check.check for it in cluster.problems}
    return [it for it in cluster.health.problems if it.check not in known]


def runs_without_quorum(nodes: Sequence[NodeView]) -> str:
    """Say which runs start while the cluster has no quorum."""
    has_autonomous_jobs = any(node.autonomous_jobs for node in nodes)
    return "only autonomous jobs start" if has_autonomous_jobs else "no runs start"


def spare_now(cluster: ClusterFacts) -> int:
    """Return how many more voters may fail, besides those that are down or joining."""
    return max(0, cluster.survives - _absent_voters(cluster))


def _absent_voters(cluster: ClusterFacts) -> int:
    return sum(1 for node in voters_in(cluster.nodes) if node.state in {"down", "joining"})


# Summary


def _summary(cluster: ClusterFacts, checks: Sequence[HealthCheck]) -> tuple[str, str]:
    """Return the title and the detail of the cluster's health, which name its worst problem."""
    nodes = [node for node in cluster.nodes if is_expected(node)]
    down = [node.name for node in nodes if node.state == "down"]
    awaited = [node.name for node in cluster.awaited_nodes]
    up = f"{len(nodes) - len(down)} of {plural(len(nodes) + len(awaited), 'node')} up"
    if not has_leader(cluster):
        summary = next(check.message for check in checks if check.check == "quorum")
        return _without_a_leader(cluster, summary, up)
    leads = f"{cluster.leader} is the leader, {up}"
    if cluster.paused:
        return "Paused", f"{leads}; no scheduled runs start while the cluster is paused"
    spare = spare_now(cluster)
    if spare:
        tolerates = f"can tolerate {plural(spare, 'node failure')}"
    else:
        tolerates = "cannot tolerate a node failure"
    if down:
        return _nodes_title(down, "is down", "are down"), f"{leads}, {tolerates}"
    if awaited:
        title = _nodes_title(awaited, "has not returned", "have not returned")
        return title, f"{leads}, {tolerates}"
    # The `spare` check warns of a single voter, for example, but such a cluster is still healthy.
    problems = [it for it in checks if it.verdict != "ok" and it.check != "spare"]
    if not problems:
        return cluster.problems_title or "Healthy", f"{leads}, {tolerates}"
    worst, *others = sorted(problems, key=lambda check: check.verdict != "bad")
    other_checks = dict.fromkeys(it.check for it in others)
    more = f"; also check: {', '.join(other_checks)}" if other_checks else ""
    return _problem_title(cluster, worst), f"{worst.message}{more}; {leads}, {tolerates}"


def _nodes_title(names: Sequence[str], of_one: str, of_several: str) -> str:
    who = ", ".join(names) if len(names) <= NAMES_SHOWN else f"{len(names)} nodes"
    return f"{who} {of_one if len(names) == 1 else of_several}"


def _problem_title(cluster: ClusterFacts, worst: HealthCheck) -> str:
    is_open_problem = any(worst.check == it.check.check for it in cluster.problems)
    if is_open_problem and worst.verdict != "bad":
        return cluster.problems_title
    return "Needs attention"


def _without_a_leader(cluster: ClusterFacts, summary: str, up: str) -> tuple[str, str]:
    if cluster.superseded_by:
        return f"{cluster.node} has diverged from its cluster", summary
    if cluster.refusal:
        return f"{cluster.node} cannot write to its disk", summary
    if cluster.elsewhere:
        return f"{cluster.node} is cut off from the cluster", summary
    return "No leader", f"{summary}; {up}"


def _clock_time(instant: str) -> str:
    return f"{datetime.fromisoformat(instant):%Y-%m-%d %H:%M:%S} UTC"


# Checks


def _checks(cluster: ClusterFacts) -> list[HealthCheck]:
    """Return the results and the open problems. No check passes while it has an open problem."""
    checks = [it.check for it in results(cluster)]
    shown = {it.check for it in checks if it.verdict != "ok"}
    listed: list[HealthCheck] = []
    for it in (it.check for it in cluster.problems):
        if it.check not in _DETAILED_CHECKS:
            listed.append(it)
        elif it.check not in shown:
            checks = [other for other in checks if other.check != it.check]
            listed.append(
                HealthCheck(it.check, "warning", it.message, advice_while_listed(it.check))
            )
    return checks + listed


def advice_while_listed(check: str) -> str:
    """Return the advice for an open problem whose check does not fail in this response."""
    rule = LASTING.get(check)
    if rule is None or not rule.calm:
        return "croncord problem list"
    return f"The problem ends when the check has passed for {rule.calm.seconds // 60} minutes."


def results(cluster: ClusterFacts) -> Iterator[Result]:
    """Run the checks. `doctor` prints their results, and the leader derives problems from them."""
    nodes = [node for node in cluster.nodes if is_expected(node)]
    present = [node for node in nodes if node.state != "down"]
    yield from map(Result, (_quorum(cluster), _spare(cluster), *_pause(cluster)))
    waits_for_mounts = any(it.check == MOUNTS for node in present for it in node.checks)
    which = "every node that has joined" if cluster.awaited_nodes else "every node"
    all_up = f"{which} is reachable" + ("" if waits_for_mounts else " and accepts runs")
    for check, found, ok_message in (
        ("nodes", _up(nodes, can_remove=has_leader(cluster)), all_up),
        ("clocks", _clocks(present), f"no clock is more than {CLOCK_WARNING_MS} ms off"),
        ("versions", _versions(present), "every node runs the same version"),
        ("disks", _disks(present), f"no disk is more than {DISK_WARNING_PERCENT} % full"),
        (
            "copies of the state",
            _lag(present),
            "every node is up to date with the replicated state",
        ),
    ):
        yield from found or [Result(HealthCheck(check, "ok", ok_message))]
    yield from _awaited(cluster)
    for run_check in (_ticks, _stranded, _delay, _jobs):
        yield from map(Result, run_check(cluster))
    yield from _own_checks(present)


def _pause(cluster: ClusterFacts) -> Iterator[HealthCheck]:
    if cluster.paused:
        summary = "the cluster is paused: scheduled runs are skipped, and pending ones held"
        summary += f", until {_clock_time(cluster.paused_until)}" if cluster.paused_until else ""
        summary += f" ({cluster.pause_note})" if cluster.pause_note else ""
        yield HealthCheck("pause", "warning", summary, "croncord cluster resume")


def _own_checks(nodes: Sequence[NodeView]) -> Iterator[Result]:
    """Yield what nodes found themselves. A shared fault, such as a sealed Vault, appears once."""
    names: dict[tuple[HealthCheck, str], list[str]] = {}
    for node in nodes:
        for check in node.checks:
            scope = "" if check.check in (*FAULT_CHECKS, "worker keys") else node.name
            names.setdefault((check, scope), []).append(node.name)
    for (check, _), affected in names.items():
        message = f"{named(affected)}: {check.message}"
        yield Result(msgspec.structs.replace(check, message=message), affected)


def _quorum(cluster: ClusterFacts) -> HealthCheck:
    if has_leader(cluster):
        return HealthCheck("quorum", "ok", f"{cluster.leader} is the leader and has a quorum")
    if cluster.superseded_by:
        check = superseded_check(cluster.node, cluster.superseded_by)
        return msgspec.structs.replace(check, check="quorum")
    if refusal := cluster.refusal:
        advice = "Free up space on the node's disk, or check `dmesg` for disk errors. The node recovers automatically once it can write again."
        return HealthCheck("quorum", "bad", refusal, advice)
    if elsewhere := cluster.elsewhere:
        return _cut_off(cluster, elsewhere)
    voters = voters_in(cluster.nodes)
    unreachable = [node for node in voters if _is_unreachable(node)]
    summary = f"without a leader, {runs_without_quorum(cluster.nodes)} and no changes are accepted"
    majority = cluster.majority
    if len(voters) - len(unreachable) >= majority:
        advice = (
            "A leader election takes a second or two. If this persists, check the daemon log on each "
            "node: journalctl -u croncord -n 50"
        )
        return HealthCheck("quorum", "bad", summary, advice)
    advice = (
        f"Start nodes until {majority} of the {cluster.voters} voters are running and can reach each other's "
        "Raft port. If all members have new addresses, choose one, and restart every other member and worker with --join and its new URL. "
        "Use `cluster recover` only if half or more of the voters have permanently lost their disks. See: croncord cluster recover --help"
    )
    return HealthCheck("quorum", "bad", f"{summary}; {_reasons(unreachable)}", advice)


def _cut_off(cluster: ClusterFacts, elsewhere: Elsewhere) -> HealthCheck:
    """Return the check for a node that is cut off from a cluster that others report as working."""
    leader = elsewhere.leader
    says = f"{elsewhere.node} reports that {leader or 'another node'} is the leader"
    own = cluster.node
    unreachable = [node for node in cluster.nodes if _is_unreachable(node)]
    among = [node for node in unreachable if leader == node.name] or unreachable
    summary = says
    if among:
        summary += f", but {_reasons(among)}"
    advice = (
        f"The other nodes are still working. Check that {own} can reach their Raft ports (network, "
        "firewall) and uses the same cluster secret and TLS settings. Do not run `cluster recover`: "
        "it would split the cluster."
    )
    return HealthCheck("quorum", "bad", summary, advice)


def _is_unreachable(node: NodeView) -> bool:
    """Return whether the reporting node cannot form a quorum with that node."""
    return node.state == "down" or bool(node.problem)


def _reasons(nodes: Sequence[NodeView]) -> str:
    return ", ".join(map(_problem, nodes))


def _problem(node: NodeView) -> str:
    """Describe why a node is unreachable."""
    place = f" ({node.raft})" if node.raft else ""
    return f"{node.name}{place} {node.problem or 'is unreachable'}"


def _spare(cluster: ClusterFacts) -> HealthCheck:
    voters = cluster.voters
    spare = cluster.survives
    bring_back = (
        f"Before you add nodes, bring back those that have not returned: {return_command('NAME')}"
    )
    if voters == 1:
        advice = "Join two more nodes: croncord cluster join-token"
        return HealthCheck(
            "spare",
            "warning",
            "the cluster has only one voter (voting node): if it fails, the cluster stops",
            bring_back if cluster.awaited_nodes else advice,
        )
    tolerate = f"{voters} voters tolerate {plural(spare, 'node failure')}"
    if (absent := _absent_voters(cluster)) > spare and not has_leader(cluster):
        summary = f"{tolerate}, but {cluster.node} is missing {plural(absent, 'voter')}"
        return HealthCheck("spare", "warning", summary, "Follow the advice of the quorum check.")
    if voters % 2 == 0:
        summary = f"{tolerate}; an even number of voters adds no fault tolerance"
        advice = "Add or remove a node to get an odd number of voters (voting nodes)."
        return HealthCheck(
            "spare", "warning", summary, bring_back if cluster.awaited_nodes else advice
        )
    if not spare_now(cluster):
        summary = (
            f"{tolerate}; that limit has been reached, so one more failure would stop the cluster"
        )
        advice = "Restart or replace the unavailable nodes before another one fails."
        return HealthCheck("spare", "warning", summary, advice)
    return HealthCheck("spare", "ok", tolerate)


def _up(nodes: Sequence[NodeView], *, can_remove: bool) -> list[Result]:
    found = []
    for node in nodes:
        name = node.name
        if node.state == "down":
            advice = "Check the service on that node: systemctl status croncord."
            if can_remove:
                advice += (
                    " If it runs, but the members have new addresses, restart it with --join and a member's URL."
                    f" To replace its host or its disk: {return_command(name)}."
                    f" If the node is permanently gone: croncord node remove {shlex.quote(name)}"
                )
            found.append(Result(HealthCheck("nodes", "bad", _problem(node), advice), [name]))
        elif node.state == "draining":
            summary = f"{name} is draining: it accepts no new runs"
            advice = f"croncord node undrain {shlex.quote(name)}"
            found.append(Result(HealthCheck("nodes", "warning", summary, advice), [name]))
        elif node.state == "joining":
            summary = (
                f"{name} is joining: it does not count toward the quorum until it has caught up"
            )
            advice = "The node catches up automatically. If this persists, check its daemon log."
            found.append(Result(HealthCheck("nodes", "warning", summary, advice), [name]))
    return found


def _awaited(cluster: ClusterFacts) -> Iterator[Result]:
    for node in cluster.awaited_nodes:
        summary = f"{node.name} has not returned since the {node.after}"
        advice = (
            f"To bring it back: {node.command}. "
            f"If it is permanently gone: croncord node remove {shlex.quote(node.name)}"
        )
        yield Result(HealthCheck(AWAITED, "warning", summary, advice), [node.name])


def _clocks(nodes: Sequence[NodeView]) -> list[Result]:
    found = []
    for node in nodes:
        offset = node.clock_offset_ms
        if offset is None or abs(offset) <= CLOCK_WARNING_MS:
            continue
        summary = f"the clock of {node.name} is {_describe_offset(offset)} the cluster's time"
        if abs(offset) > CLOCK_LIMIT_MS:
            summary += ", so no runs are assigned to it"
        verdict: Verdict = "bad" if abs(offset) > CLOCK_LIMIT_MS else "warning"
        advice = "Enable time synchronization on that node: timedatectl set-ntp true"
        found.append(Result(HealthCheck("clocks", verdict, summary, advice), [node.name]))
    return found


def _describe_offset(milliseconds: int) -> str:
    side = "ahead of" if milliseconds > 0 else "behind"
    seconds = abs(milliseconds) / 1000
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit} {side}"
    return f"{seconds:.1f} s {side}"


def _versions(nodes: Sequence[NodeView]) -> list[Result]:
    if len({node.version for node in nodes if node.version}) < 2:
        return []
    message = f"nodes differ: {counted(nodes, 'version')}"
    advice = "Finish the upgrade, one node at a time."
    return [Result(HealthCheck("versions", "warning", message, advice))]


def counted(nodes: Sequence[NodeView], field: Literal["version", "tzdata"]) -> str:
    """Return the value that all nodes share, or each value with its number of nodes."""
    counts = Counter(str(getattr(node, field) or "-") for node in nodes)
    if len(counts) == 1:
        return next(iter(counts))
    return ", ".join(f"{value} on {plural(n, 'node')}" for value, n in counts.most_common())


def disk_percent(node: NodeView) -> float:
    disk = node.disk
    return 100 * disk.used_bytes / disk.total_bytes if disk and disk.total_bytes else 0.0


def _disks(nodes: Sequence[NodeView]) -> list[Result]:
    found = []
    for node in nodes:
        percent = disk_percent(node)
        if percent > DISK_WARNING_PERCENT:
            verdict: Verdict = "bad" if percent > DISK_LIMIT_PERCENT else "warning"
            summary = f"the disk of {node.name} is {percent:.0f} % full"
            advice = "Free up disk space, or lower the retention of the jobs with the largest logs."
            found.append(Result(HealthCheck("disks", verdict, summary, advice), [node.name]))
    return found


def _lag(nodes: Sequence[NodeView]) -> list[Result]:
    applied = {node.name: node.applied_index for node in nodes if node.applied_index}
    newest = max(applied.values(), default=0)
    found = []
    for node in nodes:
        entries = newest - applied.get(node.name, newest)
        seconds = node.behind_seconds or 0.0
        if entries <= LAG_ENTRIES and seconds <= LAG_WARNING_SECONDS:
            continue
        summary = f"{node.name} is {entries} Raft log entries behind"
        summary += f", and has been for {seconds:.0f} s" if seconds > LAG_WARNING_SECONDS else ""
        verdict: Verdict = "bad" if seconds > LAG_LIMIT_SECONDS else "warning"
        advice = "The node catches up automatically. If this persists, check its daemon log, disk and network."
        found.append(
            Result(HealthCheck("copies of the state", verdict, summary, advice), [node.name])
        )
    return found


def _ticks(cluster: ClusterFacts) -> Iterator[HealthCheck]:
    late = [job.oldest for job in cluster.catch_up if job.undecided and job.oldest]
    if not late or not has_leader(cluster):
        return
    message = (
        f"scheduled runs of at least {plural(len(late), 'job')} are overdue, the oldest since "
        f"{_clock_time(min(late))}"
    )
    advice = (
        "After an outage, the leader catches up within seconds. If this persists, check the leader's "
        "daemon log, CPU load and disk."
    )
    yield HealthCheck("ticks", "bad", message, advice)


def _stranded(cluster: ClusterFacts) -> Iterator[HealthCheck]:
    runs = cluster.stranded_runs
    if not runs:
        return
    first = runs[0]
    summary = (
        f"{first.job} has been waiting for a node since {_clock_time(first.due_at)}: {first.reason}"
    )
    summary += f" (and {len(runs) - 1} more)" if len(runs) > 1 else ""
    yield HealthCheck("runs", "bad", summary, f"croncord job why {shlex.quote(first.job)}")


def _delay(cluster: ClusterFacts) -> Iterator[HealthCheck]:
    delay = cluster.delay
    window = f"the last {delay.window_minutes} minutes"
    if not delay.minutes:
        yield HealthCheck("delay", "ok", f"the cluster has delayed no scheduled run in {window}")
        return
    message = f"the cluster delayed or skipped scheduled runs in {delay.minutes} of {window}"
    if not delay.alerted_at:
        yield HealthCheck("delay", "ok", f"{message}, which is too brief for an alert")
        return
    advice = (
        "Check the nodes' CPU load, disks and network latency, the leader's first. Each skipped run "
        "says what was late: croncord run list --reason cluster_delay"
    )
    yield HealthCheck("delay", "bad", message, advice)


def _jobs(cluster: ClusterFacts) -> Iterator[HealthCheck]:
    """Report jobs with open failures."""
    jobs = cluster.troubled_jobs
    if not jobs:
        return
    summaries = (job.summary or job.state.replace("_", " ") for job in jobs)
    names = [f"{job.job} ({text})" for job, text in zip(jobs, summaries, strict=True)]
    summary = named(names, sum(it.total for it in cluster.problems if it.kind == "failure"))
    summary += f" {'has' if len(jobs) == 1 else 'have'} not recovered yet"
    yield HealthCheck("jobs", "warning", summary, "croncord problem list")
