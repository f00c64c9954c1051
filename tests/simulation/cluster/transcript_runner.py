"""The commands of the cluster transcripts, played on a simulated cluster.

The output leaves out what a correct cluster is free to choose. Events of one second are sorted. A
node is named only if the job's target requires that node, or while the node has a fault.
"""

import asyncio
import random
from datetime import UTC, datetime, timedelta

from croncord.domain.model import JobSpec, Misfire, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, run_id
from croncord.protocol.ports import LogKey
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import TriggerRun
from tests.simulation.cluster import matrix
from tests.simulation.cluster.machine import LOG_SECONDS, Witness
from tests.simulation.cluster.workload import Call, SimulatedUsers, put
from tests.simulation.cluster.world import SimulatedNode, World
from tests.support.datadriven import Command

_UNITS = {"s": 1, "m": 60, "h": 3600}
_FAR = 10**9
_BEGINS, _ENDS, _RECORD = range(3)
_PROCESS_ENDS = {RunState.SUCCEEDED: "exited 0", RunState.KILLED: "killed"}


class TranscriptRunner:
    """One transcript's cluster. `start` comes first."""

    def __init__(self, seed: int = 1) -> None:
        self._seed = seed
        self._told_until = 0.0
        self._leader: str | None = None
        self._swapped: dict[str, str] = {}
        self._booted = 0.0

    async def handle(self, command: Command) -> str:
        """Carry a command out and return what it prints."""
        return await getattr(self, f"do_{command.name.replace('-', '_')}")(command)

    # The cluster

    async def do_start(self, command: Command) -> str:
        """`start [nodes=3] [at=2026-11-24T11:59:30] [lost_after=60]`: n1 is the node that leads first."""
        options = command.options
        names = tuple(f"n{index + 1}" for index in range(int(options.get("nodes", "3"))))
        start = datetime.fromisoformat(options.get("at", "2026-11-24T11:59:30"))
        limits = PlannerTimeouts(lost_after_seconds=float(options.get("lost_after", "60")))
        epoch = start.replace(tzinfo=UTC) - timedelta(seconds=10)
        self.world = World(seed=self._seed, node_names=names, limits=limits, epoch=epoch)
        for node in self.world.nodes.values():  # a transcript must not depend on the seed
            node.machine.lost_log_seconds = LOG_SECONDS
        self.users = SimulatedUsers(self.world, random.Random(1))
        await self.world.begin()
        await asyncio.sleep(10 - self.world.time)
        self._leader = self.world.leader().name
        self._swapped = {"n1": self._leader, self._leader: "n1"}
        return self._news()

    async def do_pass(self, command: Command) -> str:
        """`pass 2m`: time goes by."""
        await asyncio.sleep(_seconds(command.words[0]))
        return self._news()

    async def do_within(self, command: Command) -> str:
        """`within 5s`: like `pass`, without the times and the order of the events."""
        await asyncio.sleep(_seconds(command.words[0]))
        return self._news(has_times=False)

    async def do_until(self, command: Command) -> str:
        """`until 12:03:20 [events=no]`: time goes by until then."""
        clock = datetime.strptime(command.words[0], "%H:%M:%S").time()  # noqa: DTZ007 - a time of day
        moment = datetime.combine(self.world.instant().date(), clock, tzinfo=UTC)
        moment += timedelta(days=moment < self.world.instant())
        await asyncio.sleep((moment - self.world.instant()).total_seconds())
        if command.options.get("events") == "no":
            self._told_until = self.world.time
        return self._news()

    async def do_crash(self, command: Command) -> str:
        """`crash n1|leader|all`: kill -9; scripts go on."""
        for node in self._nodes(command):
            node.kill()
        return self._news()

    async def do_power_cut(self, command: Command) -> str:
        """`power-cut n1|leader|all`: the machine stops, and what runs on it."""
        for node in self._nodes(command):
            node.power_cut()
        return self._news()

    async def do_boot(self, command: Command) -> str:
        """`boot n1|all`: the daemon starts again on what its disks hold."""
        for node in self._nodes(command):
            if node.life is None:
                node.boot()
        self._booted = self.world.time
        return self._news()

    async def do_freeze(self, command: Command) -> str:
        """`freeze n1|leader|all`: SIGSTOP."""
        for node in self._nodes(command):
            node.life.freeze()
        return self._news()

    async def do_thaw(self, _command: Command) -> str:
        """`thaw`: SIGCONT for all that are frozen."""
        for node in self.world.nodes.values():
            if node.life is not None and not node.is_up:
                node.life.thaw()
        return self._news()

    async def do_cut(self, command: Command) -> str:
        """`cut n1|leader`: the node reaches nobody and nobody reaches it."""
        for node in self._nodes(command):
            for other in self.world.nodes:
                if other != node.name:
                    self.world.network.cuts |= {(node.name, other), (other, node.name)}
        return self._news()

    async def do_mend(self, _command: Command) -> str:
        """`mend`: all reach all."""
        self.world.network.cuts.clear()
        return self._news()

    async def do_nodes(self, _command: Command) -> str:
        """`nodes`: how the leader sees them, and which of them believe that they lead."""
        lines = []
        for node in self.world.nodes.values():
            agreed = self.world.account.state.nodes[node.name]
            leads = node.is_up and node.member.status().role == "leader"
            mark = ", leads" if leads else ""
            fault = self._fault(node.name) or "healthy"
            lines.append(f"{fault} node: {'up' if agreed.up else 'down'}{mark}")
        return "\n".join(sorted(lines))

    # Jobs

    async def do_job(self, command: Command) -> str:
        """`job NAME schedule=EXPR [...]`: create it; `seconds`, `fails`, `term` are its script's."""
        name = command.words[0]
        return self._answer(await self.users.create(self._spec(name, command.options), name))

    async def do_edit(self, command: Command) -> str:
        """`edit NAME ...`: replace its definition."""
        name = command.words[0]
        spec = self._spec(name, command.options)

        def build(at):
            return put(name, spec, at, None, self.world.account.state.jobs.get(name))

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_pause(self, command: Command) -> str:
        """`pause NAME`."""
        return await self._set_paused(command.words[0], paused=True)

    async def do_resume(self, command: Command) -> str:
        """`resume NAME`."""
        return await self._set_paused(command.words[0], paused=False)

    async def _set_paused(self, name: str, *, paused: bool) -> str:
        def build(at):
            return PauseJob(at=at, job_id=name, paused=paused)

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_pause_cluster(self, command: Command) -> str:
        """`pause-cluster yes|no`."""
        paused = command.words[0] == "yes"

        def build(at):
            return PauseCluster(at=at, paused=paused)

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_delete(self, command: Command) -> str:
        """`delete NAME [kill=yes]`."""
        kill = command.options.get("kill") == "yes"

        def build(at):
            return DeleteJob(at=at, job_id=command.words[0], kill=kill)

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_run(self, command: Command) -> str:
        """`run NAME [node=n2]`: run now."""
        name, node = command.words[0], self._swap(command.options.get("node", ""))

        def build(at):
            return TriggerRun(
                at=at, job_id=name, run_id=run_id(name, at, "manual", node), node=node
            )

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_kill(self, command: Command) -> str:
        """`kill NAME`: kill what runs of it; the answer comes when the wish is agreed."""
        runs = self.world.account.state.runs_of_job(command.words[0])
        target = next(run for run in runs if run.state is RunState.RUNNING)

        def build(at):
            return RequestKill(at=at, run_id=target.id)

        return self._answer(await self.users.change(build, self._some_node()))

    async def do_ask(self, command: Command) -> str:
        """`ask n1`: try to change something through this node."""
        node = self.world.nodes[self._swap(command.words[0])]
        call = await self.users.change(lambda at: PauseCluster(at=at, paused=False), node)
        return self._answer(call)

    async def do_matrix(self, command: Command) -> str:
        """`matrix ...`: a job for each combination of misfire, overlap and delivery."""
        for misfire, overlap, delivery in matrix.COMBINATIONS:
            name = f"{misfire}-{overlap}-{delivery}"
            fields = {"misfire": misfire, "overlap": overlap, "delivery": f"at_{delivery}_once"}
            await self.users.create(self._spec(name, {**command.options, **fields}), name)
        return ""

    # Results

    async def do_outcomes(self, _command: Command) -> str:
        """`outcomes`: the state of each run of the matrix."""
        return matrix.outcomes(self.world)

    async def do_starts(self, _command: Command) -> str:
        """`starts`: when each process of the matrix started."""
        return matrix.starts(self.world)

    async def do_concurrent(self, _command: Command) -> str:
        """`concurrent`: the jobs that had several processes at the same time, and how many."""
        jobs = sorted(self.world.account.state.jobs)
        counts = {job: matrix.most_at_once(self.world, job) for job in jobs}
        return "\n".join(f"{job}: {count}" for job, count in counts.items() if count > 1)

    async def do_late_records(self, _command: Command) -> str:
        """`late-records`: the runs whose record was not final soon after its cause.

        The limit is a second after the scheduled time or the end of the last process, or five
        seconds after the last boot. A deferred run may be skipped up to 31 seconds after its decision.
        """
        lines = []
        for closed in self.world.account.closed.values():
            for at, run in closed:
                process = self._process(run)
                cause = self.world.instant(process.ended) if process else run.nominal_time
                is_prompt = self.world.instant(at) - cause < timedelta(seconds=1)
                if run.is_deferred and process is None:
                    is_prompt = self.world.instant(at) - run.decided_at < timedelta(seconds=31)
                if not is_prompt and not 0 <= at - self._booted < 5:
                    lines.append(f"{self.world.instant(at):%H:%M:%S} {run.job_id} {self._row(run)}")
        return "\n".join(sorted(lines))

    async def do_rows(self, command: Command) -> str:
        """`rows [NAME]`: the run records, oldest first, active runs included."""
        wanted = command.words[0] if command.words else ""
        runs = [r for r in self.world.account.seen.values() if wanted in ("", r.job_id)]
        runs.sort(key=lambda run: (run.job_id, run.nominal_time, self._swap(run.target)))
        lines, job_id = [], ""
        for run in runs:
            if not wanted and run.job_id != job_id:
                job_id = run.job_id
                lines.append(f"{job_id}:")
            lines.append(("  " if not wanted else "") + self._row(run))
        return "\n".join(lines)

    # Output

    def _swap(self, name: str) -> str:
        """Translate a node's name from the transcript to the cluster, or back."""
        return self._swapped.get(name, name)

    def _spec(self, name: str, options: dict[str, str]) -> JobSpec:
        nodes = options["on"].split(",") if "on" in options else ()
        return _spec(name, options, tuple(map(self._swap, nodes)))

    def _some_node(self) -> SimulatedNode | None:
        return self.world.leader()

    def _nodes(self, command: Command) -> list[SimulatedNode]:
        word = command.words[0]
        if word == "all":
            return list(self.world.nodes.values())
        if word == "leader":
            return [self.world.leader()]
        if word == "executor":
            ran = [w for w in self.world.witnesses if w.ended is None]
            return [self.world.nodes[ran[-1].node]]
        return [self.world.nodes[self._swap(word)]]

    def _answer(self, call: Call) -> str:
        if call.result == "ok":
            said = "ok"
        elif call.answered is None:
            said = "no answer"
        else:
            said = f"{type(call.value).__name__}: {call.value}"
        return f"{said}\n{self._news()}"

    def _news(self, *, has_times: bool = True) -> str:
        """What began, ended or became final since the last command, and what a leader's fault led to."""
        since, self._told_until = self._told_until, self.world.time
        news = [
            (f"{self.world.instant(at):%H:%M:%S} " if has_times else "", *event)
            for at, *event in self._events()
            if since < at <= self.world.time
        ]
        lines = [time + text for time, *_order, text in sorted(news)]
        leader = self.world.leader()
        name = leader.name if leader is not None else None
        if name != self._leader and (self._leader is None or self._fault(self._leader)):
            lines.append("a new leader is elected" if name else "no node leads")
            self._leader = name
        else:  # an election without a fault is not told, even if a command ends in the middle of it
            self._leader = name or self._leader
        return "\n".join(lines)

    def _events(self):
        """Yield the time, the sort key and the text of each event so far."""
        for seen in self.world.witnesses:
            run, attempt = self.world.account.seen[seen.key.run_id], seen.key.attempt
            order = (run.job_id, run.nominal_time, self._swap(run.target), attempt)
            name = f"{seen.job_id} of {seen.nominal[11:19]}"
            name += f", attempt {attempt}" if attempt > 1 else ""
            name += self._place(run, seen.node)
            yield seen.began, order, _BEGINS, f"begins {name}"
            if seen.ended is not None:
                yield seen.ended, order, _ENDS, f"ends {name}: {seen.how}"
        for closed in self.world.account.closed.values():
            for at, run in closed:
                order = (run.job_id, run.nominal_time, self._swap(run.target), run.attempt)
                yield at, order, _RECORD, f"row: {run.job_id} {self._row(run)}"

    def _row(self, run: Run) -> str:
        process = self._process(run)
        if process is not None:  # the output omits most nodes, so they are compared here
            assert run.node == process.node, (run, process)
        if run.state in _PROCESS_ENDS and process is not None:
            assert process.how == _PROCESS_ENDS[run.state], (run, process)
        assert process is not None or run.state is not RunState.SUCCEEDED, run
        target = f" for {self._swap(run.target)}" if run.target else ""
        has_node = run.node and run.state is not RunState.SKIPPED
        node = self._place(run, run.node) if has_node else ""
        attempts = f", attempt {run.attempt}" if run.attempt > 1 else ""
        before = "".join(f" ({a.number} {a.state})" for a in run.attempts)
        why = f" {run.reason}" if run.reason else ""
        return f"{run.nominal_time:%H:%M:%S}{target} {run.trigger}: {run.state}{why}{node}{attempts}{before}"

    def _process(self, run: Run) -> Witness | None:
        """The process of a run's last attempt, if it started."""
        key = LogKey(run.id, run.attempt)
        return next((it for it in self.world.witnesses if it.key == key), None)

    def _place(self, run: Run, node: str) -> str:
        if run.target or len(self.world.account.definition_of(run).target.nodes) == 1:
            return f" on {self._swap(node)}"
        fault = self._fault(node)
        return f" on the {fault} node" if fault else ""

    def _fault(self, name: str) -> str:
        node = self.world.nodes[name]
        if not node.is_up:
            return "dead" if node.life is None else "frozen"
        others = self.world.nodes.keys() - {name}
        return "cut-off" if all((name, it) in self.world.network.cuts for it in others) else ""


def _seconds(text: str) -> float:
    return float(text[:-1]) * _UNITS[text[-1]]


def _spec(name: str, options: dict[str, str], nodes: tuple[str, ...]) -> JobSpec:
    script = "play {} {} {}".format(
        options.get("seconds", "0.2"), options.get("fails", "0"), options.get("term", "0")
    )
    return JobSpec(
        name=name,
        script=script,
        schedule=(options.get("schedule", "* * * * *"),),
        timezone=options.get("tz", "UTC"),
        dst=options.get("dst", "cron"),
        overlap=options.get("overlap", "skip"),
        delivery=options.get("delivery", "at_most_once"),
        misfire=Misfire(
            policy=options.get("misfire", "run_once"),
            window_seconds=int(options.get("window", "3600")),
        ),
        retries=Retries(
            count=int(options.get("retries", "0")), delay_seconds=int(options.get("delay", "10"))
        ),
        kill_grace_seconds=int(options.get("grace", "10")),
        target=Target(
            every_node=options.get("every_node") == "yes",
            nodes=nodes,
        ),
    )
