"""Exhaustive model of the protocol in `croncord/node/autonomous/DESIGN.md`.

`test_autonomous_model.py` explores it. `CRONCORD_TEST_TIMES=3` gives about ten times as many states.

One job has the scheduled times 1 to TIMES; `now == t` means "less than 30 s after t". Raft is one
atomic state. No step is ever forced, so every partition, loss of quorum and downtime is included.
A report can arrive late, repeatedly or never. The claims of other jobs are taken as correct.
An "expected" record is `pending` with the reason `unreported`.

Checked in every reachable state:

    once       No time starts twice.
    true       No record says "ran" without a start, or "missed" with one. The times after a
               node's removal are excepted until it has joined again and reported them.
    available  A confirmed node starts the current time without any message.
    accounted  If the faults stop here, every time gets a final record, no recall stays open,
               and every start whose journal survived is recorded as "ran".
    no gap     Without faults or timeouts, every time starts, whatever is edited.

Not modelled: overlap, the end of a run, logs, alerts, edits of the schedule, releases to cron.
"""

import os
from collections import deque
from typing import NamedTuple

TIMES = int(os.environ.get("CRONCORD_TEST_TIMES", "2"))
PROPERTIES = ("once", "true", "available", "accounted", "no gap")
ALL = range(1, TIMES + 1)
NONE = ("",) * (TIMES + 1)


class Delegation(NamedTuple):
    id: int
    node: int
    reported_until: int
    is_recalled: bool = False
    is_confirmed: bool = False
    left_at: int | None = None


class Cluster(NamedTuple):
    wanted: int | None = 0  # None: paused, deleted, drained or no longer autonomous
    decided: int = 0
    records: tuple = NONE  # pending, expected, ran, missed or lost
    delegation: Delegation | None = None
    last_id: int = 0
    reclaimed_until: int = 0
    early: frozenset = frozenset()
    former: Delegation | None = None  # of node 0, while that is removed


class Journal(NamedTuple):
    id: int = 0
    floor: int = 0
    entries: tuple = NONE  # starting, ran, missed or lost
    is_stopped: bool = False


class Node(NamedTuple):
    journal: Journal = Journal()
    since: int = 0  # when this instance first ran; it knows that from its uptime
    has_identity: bool = True
    process_since: int = 0
    has_barrier: bool = False  # since the last scheduled time
    skew: int = 0
    orders: tuple | None = None  # in flight
    report: tuple | None = None  # in flight
    is_foreign: bool = False  # a clone, a removed node, or one from before a restore
    will_join: bool = False


class State(NamedTuple):
    nodes: tuple
    faults: tuple  # those that may still happen
    now: int = 0
    cluster: Cluster = Cluster()
    starts: tuple = (0,) * (TIMES + 1)  # what scripts really did
    forgotten: frozenset = frozenset()  # starts whose evidence was destroyed
    copy: Journal | Cluster | None = None


def put(items, index, value):
    return (*items[:index], value, *items[index + 1 :])


def with_cluster(s, **fields):
    return s._replace(cluster=s.cluster._replace(**fields))


def with_record(s, t, value):
    return with_cluster(s, records=put(s.cluster.records, t, value))


def with_node(s, i, **fields):
    return s._replace(nodes=put(s.nodes, i, s.nodes[i]._replace(**fields)))


def with_journal(s, i, **fields):
    return with_node(s, i, journal=s.nodes[i].journal._replace(**fields))


def with_entry(s, i, t, value):
    return with_journal(s, i, entries=put(s.nodes[i].journal.entries, t, value))


def started(s, t):
    return s._replace(starts=put(s.starts, t, s.starts[t] + 1))


def replaced(items, old, new):
    return tuple(new if it == old else it for it in items)


def is_untrue(s):
    d = s.cluster.former or s.cluster.delegation
    judged = (t for t in ALL if not d or d.left_at is None or t <= d.left_at)
    return any((s.cluster.records[t], s.starts[t]) in (("ran", 0), ("missed", 1)) for t in judged)


class Model:
    def __init__(self, faults, flag=""):
        words = faults.split()
        self.flag = flag
        self.is_healthy = "healthy" in words
        self.first = State(nodes=(Node(),) * (1 + ("retarget" in words)), faults=tuple(words))
        self.settled = {}

    # The cluster

    def leader(self, s):
        c, d = s.cluster, s.cluster.delegation
        t = c.decided + 1
        if t <= min(s.now + 1, TIMES):  # the leader decides ahead of time
            kind = "expected" if d else "pending"
            if self.flag == "leader_catches_up" and t < s.now:
                kind = "pending"
            if self.flag == "no_record_while_delegated" and d:
                kind = ""
            if t <= c.reclaimed_until:
                kind = "lost"
            if t in c.early and self.flag != "leader_forgets_early_run":
                kind = "ran"
            yield f"leader records {t} as {kind}", with_cluster(with_record(s, t, kind), decided=t)
        is_overdue = c.decided < s.now and self.flag != "delegate_reclaimed_times"
        if c.former and c.wanted != 1:  # no node can run the job
            return
        if d is None and c.wanted is not None and not is_overdue:
            after = s.now if self.flag == "delegate_from_now" else c.decided
            new = Delegation(c.last_id + 1, c.wanted, after)
            yield f"delegate after {after}", with_cluster(s, delegation=new, last_id=new.id)
        for t in range(1, s.now + 1):
            if c.records[t] == "pending" or (c.records[t], self.flag) == ("expected", "fallback"):
                yield from self.claim(s, t)

    def claim(self, s, t):
        d, j, claimed = s.cluster.delegation, s.nodes[0].journal, with_record(s, t, "ran")
        is_returning = d and d.left_at is not None
        if is_returning and j.entries[t] == "starting":
            return
        if is_returning and j.entries[t] == "ran":
            yield f"{t} is claimed and taken over", claimed
        elif is_returning and j.id and not j.is_stopped:  # its runner starts a run only once
            yield f"{t} is claimed and starts", started(with_entry(claimed, 0, t, "ran"), t)
        else:
            yield f"{t} is claimed and starts", started(claimed, t)

    def timeouts(self, s):
        silent = {"silence_is_missed": "missed", "silence_is_success": "ran"}.get(self.flag, "lost")
        ends = {"pending": "missed", "expected": silent}
        for t in range(1, s.now + 1):
            if end := ends.get(s.cluster.records[t]):
                yield f"leader ends {t} as {end}", with_record(s, t, end)

    def apply_report(self, s, i):
        number, until, entries, is_final = s.nodes[i].report
        d = s.cluster.delegation
        if not d or d.node != i or (d.id != number and self.flag != "no_delegation_id"):
            return s
        first = 1 if self.flag == "report_overwrites" else d.reported_until + 1
        for t in range(first, until + 1):
            if t not in s.cluster.early and self.may_record(d, t, entries[t], s.cluster.records[t]):
                s = with_record(s, t, entries[t])
        for t in range(max(until, s.cluster.decided, s.now) + 1, TIMES + 1):
            if entries[t] == "ran":  # it has started early
                s = with_cluster(with_record(s, t, "ran"), early=s.cluster.early | {t})
        if is_final:
            return self.returned(s if d.id == number else with_node(s, i, report=None), until)
        d = d._replace(reported_until=max(until, d.reported_until), is_confirmed=True)
        return with_cluster(s, delegation=d)

    def may_record(self, d, t, entry, known):
        if not entry or (known, self.flag) == ("lost", "lost_is_final"):
            return False
        if d.left_at is None or t <= d.left_at or known == "expected":
            return True
        if self.flag == "rejoin_reports_unstarted":
            return True
        return entry in ("ran", "lost") and known != "ran" and self.flag != "leader_stays_right"

    def returned(self, s, until):
        if self.flag == "return_frees_all":
            until = 0
        if self.flag == "return_frees_none":
            until = TIMES
        old = s.cluster.records
        before, after = old[: until + 1], old[until + 1 :]
        records = replaced(before, "expected", "lost") + replaced(after, "expected", "pending")
        return with_cluster(s, delegation=None, records=records)

    def edit(self, s, wanted):
        s, d = with_cluster(s, wanted=wanted), s.cluster.delegation
        if d is None or d.node == wanted:
            return s
        if self.flag == "edit_ends_delegation":
            return self.returned(s, s.now)
        return with_cluster(s, delegation=d._replace(is_recalled=True))

    def reclaim(self, s):
        if not s.cluster.delegation or s.cluster.delegation.node != 0:
            return s
        until = s.cluster.decided if self.flag == "reclaim_until_decided" else s.now
        s = s._replace(forgotten=frozenset(t for t in ALL if s.starts[t]))
        return with_cluster(self.returned(s, TIMES), reclaimed_until=until)

    def give_back(self, s):
        """Let node 0, which has joined again, report the times of its former delegation."""
        d = s.cluster.former or s.cluster.delegation
        s = with_node(with_cluster(s, former=None), 0, is_foreign=False, will_join=False)
        if not d or d.node != 0 or s.cluster.delegation not in (None, d):
            return s
        if self.flag == "join_reclaims":
            return with_cluster(self.returned(s, TIMES), reclaimed_until=s.now)
        left_at = s.now if d.left_at is None else d.left_at
        return with_cluster(s, delegation=d._replace(is_recalled=True, left_at=left_at))

    # A node

    def local(self, s, i):
        n, j = s.nodes[i], s.nodes[i].journal
        if "starting" in j.entries:
            t = j.entries.index("starting")
            yield f"node {i} starts {t}", started(with_entry(s, i, t, "ran"), t)
            return
        clock = min(s.now + n.skew, TIMES)
        t = next((t for t in range(j.floor + 1, clock + 1) if not j.entries[t]), None)
        if not j.id or t is None or j.is_stopped:
            return
        is_on_time = t == clock and s.now > n.since and self.flag != "boot_waits_for_cluster"
        has_passed = n.has_barrier and (t <= s.cluster.decided or self.is_healthy)
        if is_on_time or has_passed or self.flag == "catch_up_alone":
            yield f"node {i} journals {t}", with_entry(s, i, t, "starting")
        if t < clock and not self.is_healthy:  # any misfire policy
            yield f"node {i} notes {t} as missed", with_entry(s, i, t, "missed")

    def take_orders(self, s, i, d):
        n, j = s.nodes[i], s.nodes[i].journal
        starts = tuple(it if it in ("ran", "lost") else "" for it in j.entries)
        if j.id and (d is None or d.id != j.id):
            j = Journal()
        if d and not j.id:
            since = 0 if self.flag == "new_journal_catches_up" else n.process_since
            j = Journal(d.id, since, starts, is_stopped=d.is_recalled)
        if d:
            floor = max(j.floor, d.reported_until)
            entries = NONE[: d.reported_until + 1] + j.entries[d.reported_until + 1 :]
            if d.is_recalled and not j.is_stopped and not self.is_healthy:
                late = range(floor + 1, s.now + n.skew + (s.now <= n.since))
                # The newest is returned to the leader, which catches up on it or misses it.
                ends = dict.fromkeys(late, "missed") | dict.fromkeys(late[-1:], "pending")
                entries = tuple(it or ends.get(t, "") for t, it in enumerate(entries))
            j = Journal(j.id, floor, entries, j.is_stopped or d.is_recalled)
        return with_node(s, i, journal=j, has_barrier=True, orders=None)

    def messages(self, s, i):
        n, j, d = s.nodes[i], s.nodes[i].journal, s.cluster.delegation
        if n.will_join and "starting" not in j.entries:
            kept = Journal() if self.flag == "join_drops_journal" else j
            yield f"node {i} joins again", self.give_back(self.restart(s, kept))
        if n.is_foreign:
            return
        if n.report:
            yield f"commit the report of node {i}", self.apply_report(s, i)
        if "starting" in j.entries:
            return
        if not n.has_identity:
            report = n.report if self.flag == "report_of_old_instance" else None
            yield f"node {i} takes its identity", with_node(s, i, has_identity=True, report=report)
            return
        d = d if d and d.node == i else None
        if n.orders:
            yield f"node {i} stores its orders", self.take_orders(s, i, *n.orders)
        elif self.take_orders(s, i, d) != s:
            yield f"send orders to node {i}", with_node(s, i, orders=(d,))
        yield from self.reports(s, i)

    def reports(self, s, i):
        j = s.nodes[i].journal
        if j.id:
            until = next((t - 1 for t in ALL if t > j.floor and not j.entries[t]), TIMES)
            if j.is_stopped:  # the times before a run that started early will never start
                until = max([until, *(t for t in ALL if j.entries[t])])
            if self.flag != "report_before_decision":
                until = min(until, s.cluster.decided)
            is_whole = until >= j.floor and not any(j.entries[until + 1 :])
            is_whole |= self.flag == "return_before_all_reported"
            report = (j.id, until, j.entries, j.is_stopped and is_whole)
            if self.flag == "forget_when_sent":
                s = with_journal(s, i, floor=until, entries=NONE)
            yield f"node {i} reports until {until}", with_node(s, i, report=report)

    # Faults. They hit node 0.

    def restart(self, s, journal, *, is_new_instance=True):
        entries = replaced(journal.entries, "starting", "lost")
        if self.flag == "journal_after_start":
            entries = replaced(entries, "ran", "")
        is_stopped = journal.is_stopped and self.flag != "recall_in_memory"
        journal = journal._replace(entries=entries, is_stopped=is_stopped)
        s = with_node(s, 0, journal=journal, process_since=s.now, has_barrier=False, orders=None)
        if is_new_instance:
            s = with_node(s, 0, since=s.now, has_identity=False)
        if self.flag == "trust_replayed_state":  # a member that has not caught up
            s = with_node(s, 0, orders=(None,))
        return s

    def fault(self, s, name):  # noqa: C901, PLR0912  # one branch for each fault
        n, j, d = s.nodes[0], s.nodes[0].journal, s.cluster.delegation
        unreported = {t for t in ALL if s.starts[t] and s.cluster.records[t] != "ran"}
        lossy = s._replace(forgotten=s.forgotten | unreported)
        match name:
            case "pause":
                return self.edit(s, None)
            case "resume" if s.cluster.wanted != 0:
                return self.edit(s, 0)
            case "retarget":
                return self.edit(s, 1)
            case "restart":
                return self.restart(s, j, is_new_instance=False)
            case "reboot":
                return self.restart(s, j)
            case "power_loss":  # results had not reached the disk
                return self.restart(lossy, j._replace(entries=replaced(j.entries, "ran", "lost")))
            case "lose_journal":
                return self.restart(lossy, Journal())
            case "wipe":
                return self.give_back(self.restart(lossy, Journal()))
            case "remove" if d and d.node == 0:  # the host is cut off, and runs on
                ended = self.reclaim(s)._replace(forgotten=s.forgotten)
                ended = with_cluster(ended, former=d._replace(left_at=s.now))
                return with_node(
                    ended, 0, is_foreign=True, will_join=True, orders=None, report=None
                )
            case "reclaim":  # the host is off, and reaches the cluster when it boots
                return self.take_orders(self.reclaim(self.restart(s, j)), 0, None)
            case "reclaim_live":
                return self.reclaim(s)
            case "clock_ahead":
                return with_node(s, 0, skew=n.skew + 2)
            case "clock_back":
                skew = n.skew - 2
                undone = "ran" if self.flag == "clock_repeats_runs" else "missed"
                cut = max(0, s.now + skew)
                if n.report and self.flag != "clock_undoes_sent":
                    cut = max(cut, n.report[1] + 1)
                entries = j.entries[:cut] + replaced(j.entries[cut:], undone, "")
                if self.flag != "clock_keeps_future":
                    s = with_journal(s, 0, entries=entries)
                return with_node(s, 0, skew=skew)
            case "snapshot":
                return s._replace(copy=j)
            case "rollback" if s.copy and not unreported and s.copy.id in (0, j.id):
                if s.copy.is_stopped == j.is_stopped or not s.copy.id:
                    return self.restart(s, s.copy)._replace(copy=None)
            case "rollback_unreported" if s.copy:
                return self.restart(lossy, s.copy)._replace(copy=None)
            case "rollback_recalled" if s.copy and not unreported:
                return self.restart(s, s.copy)._replace(copy=None)
            case "clone":
                twin = self.restart(s, j).nodes[0]._replace(is_foreign=True)
                return s._replace(nodes=(*s.nodes, twin))
            case "backup" if d:
                return s._replace(copy=s.cluster)
            case "restore" if s.copy and not j.is_stopped:  # the node runs on until it joins again
                records = replaced(s.copy.records, "pending", "lost")
                cluster = s.copy._replace(records=records)
                delivered = {t for t in ALL if s.starts[t] and j.entries[t] != "ran"}
                s = s._replace(cluster=cluster, copy=None, forgotten=s.forgotten | delivered)
                s = with_node(s, 0, is_foreign=True, will_join=True, orders=None, report=None)
                return self.reclaim(s) if self.flag == "restore_ends_delegation" else s
        return None

    # Exploration

    def progress(self, s):
        yield from self.leader(s)
        for i in range(len(s.nodes)):
            yield from self.local(s, i)
            yield from self.messages(s, i)
        if s.now < TIMES:
            # A healthy node is never late, so it needs no barrier for the times that it owes.
            nodes = tuple(
                n._replace(has_barrier=n.has_barrier and self.is_healthy) for n in s.nodes
            )
            yield f"time {s.now + 1}", s._replace(now=s.now + 1, nodes=nodes)
        if not self.is_healthy:
            yield from self.timeouts(s)

    def steps(self, s):
        yield from self.progress(s)
        for index, name in enumerate(s.faults):
            if after := self.fault(s, name):
                yield name.upper(), after._replace(faults=s.faults[:index] + s.faults[index + 1 :])

    def violation(self, s):
        if max(s.starts) > 1:
            return "once"
        if is_untrue(s):
            return "true"
        if not self.is_available(s):
            return "available"
        nodes = tuple(n._replace(skew=0) for n in s.nodes)
        return self.settle(s._replace(faults=(), copy=None, nodes=nodes))

    def is_available(self, s):
        d = s.cluster.delegation
        if not d or d.is_recalled or not d.is_confirmed or s.now <= d.reported_until:
            return True
        n = s.nodes[d.node]
        was_damaged = {"lose_journal", "rollback", "restore"} & {*self.first.faults} - {*s.faults}
        if n.skew or n.since >= s.now or (was_damaged and (n.journal.id != d.id or n.is_foreign)):
            return True
        if min(n.process_since, n.journal.floor) >= s.now:  # the journal began after that time
            return True
        if n.report and n.report[1] >= s.now:  # already answered for, by a wrong clock
            return True
        while step := next(self.local(s, d.node), None):
            s = step[1]
        # "lost": the daemon died between the journal and the start.
        return s.starts[s.now] == 1 or n.journal.entries[s.now] == "lost"

    def settle(self, s):
        """Follow one fair continuation without faults, and judge its end."""
        if s not in self.settled:
            after = next((it for _, it in self.progress(s) if it != s), None)
            self.settled[s] = self.settle(after) if after else self.judge_end(s)
        return self.settled[s]

    def judge_end(self, s):
        records, d = s.cluster.records, s.cluster.delegation
        if max(s.starts) > 1 or is_untrue(s):
            return ""  # the search reaches that state itself, and names the right property
        if d and d.is_recalled and not s.nodes[d.node].is_foreign:
            return "accounted"
        for t in ALL:
            if records[t] not in ("ran", "missed", "lost"):
                return "accounted"
            if s.starts[t] and records[t] != "ran" and t not in s.forgotten:
                return "accounted"
            if self.is_healthy and not s.starts[t]:
                return "no gap"
        return ""

    def without_dead_reports(self, s):
        """Save states: `apply_report` will always ignore the report of an ended delegation."""
        d = s.cluster.delegation
        for i, n in enumerate(s.nodes):
            if n.report and self.flag != "no_delegation_id" and (not d or d.id != n.report[0]):
                s = with_node(s, i, report=None)
        return s

    def explore(self):
        """Return the number of states, the gravest violation and the shortest way to it."""
        parents, queue, found = {self.first: None}, deque([self.first]), {}
        while queue and "once" not in found:
            s = queue.popleft()
            found.setdefault(self.violation(s), s)
            for _, step in self.steps(s):
                after = self.without_dead_reports(step)
                if after not in parents:
                    parents[after] = s
                    queue.append(after)
        broken = next((it for it in PROPERTIES if it in found), "")
        s, trace = found[broken], []
        while before := parents[s]:
            steps = self.steps(before)
            trace.append(next(name for name, it in steps if self.without_dead_reports(it) == s))
            s = before
        return len(parents), broken, trace[::-1]


# Each listed fault happens at most once, at any moment and in any order.
DESIGN = {
    "handovers": "healthy pause resume retarget",
    "pauses": "pause resume reboot",
    "moves": "retarget reboot",
    "crashes": "restart reboot power_loss",
    "lost_journal": "lose_journal pause",
    "wiped_disk": "wipe pause reboot",
    "reclaimed": "reclaim retarget",
    "older_disk": "snapshot rollback pause",
    "clocks": "clock_ahead clock_back pause restart",
    "restored": "backup restore wipe",
    "removed": "remove pause reboot",
}
MISTAKES = {
    "fallback": "",
    "leader_catches_up": "",
    "silence_is_missed": "",
    "silence_is_success": "",
    "no_record_while_delegated": "wipe",
    "lost_is_final": "",
    "delegate_from_now": "",
    "report_before_decision": "",
    "forget_when_sent": "",
    "edit_ends_delegation": "retarget",
    "no_delegation_id": "pause resume",
    "return_frees_none": "healthy pause",
    "return_frees_all": "lose_journal pause",
    "return_before_all_reported": "clock_ahead clock_back pause",
    "journal_after_start": "restart",
    "recall_in_memory": "pause reboot",
    "boot_waits_for_cluster": "reboot",
    "trust_replayed_state": "reboot",
    "new_journal_catches_up": "lose_journal",
    "catch_up_alone": "snapshot rollback",
    "report_overwrites": "snapshot rollback",
    "reclaim_until_decided": "reclaim retarget",
    "delegate_reclaimed_times": "reclaim retarget",
    "report_of_old_instance": "snapshot rollback",
    "clock_repeats_runs": "clock_ahead clock_back",
    "clock_keeps_future": "clock_ahead clock_back",
    "clock_undoes_sent": "clock_ahead clock_back",
    "restore_ends_delegation": "backup restore",
    "join_drops_journal": "remove",
    "join_reclaims": "backup restore",
    "leader_stays_right": "remove",
    "rejoin_reports_unstarted": "remove reboot",
    "leader_forgets_early_run": "clock_ahead",
}
LIMITS = {
    "isolated_clone": "clone",
    "reclaimed_but_alive": "reclaim_live pause",
    "disk_forgets_unreported_run": "snapshot rollback_unreported",
    "disk_forgets_recall": "snapshot pause rollback_recalled",
    "disk_lost_with_wrong_clock": "clock_ahead wipe pause",
}
