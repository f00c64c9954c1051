"""Derives the owed work from requests and scripts, and compares it with the failure list.

It follows docs/reference/problems.md and uses no code of the product. The steps say when the cluster learned of
each result. Unlike the product, it keeps each failed run, and groups them only for the comparison.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from functools import partial
from itertools import dropwhile

from tests.simulation.batch.days import DAY_SECONDS
from tests.simulation.batch.history import NOTHING, SKEW_SECONDS, SUCCESS_REASONS
from tests.simulation.batch.launches import Launch
from tests.simulation.failures.history import Ending, FailureHistory, FailureRequest, Listed, Step
from tests.simulation.failures.work import Task, Work, task_of
from tests.simulation.workflow.checker import Report
from tests.simulation.workflow.history import DEFAULT_VALUE

_ALERTS = {"failure", "lost", "missed"}


@dataclass(eq=False)
class Debt:
    """A run that has left work undone."""

    task: Task
    work: Work
    is_held: bool = False
    """A step that was skipped for a lost run. It is owed if that run turns out to have succeeded."""
    is_acknowledged: bool = False
    may_be_relisted: bool = False
    """It was acknowledged and has ended in the same way again, perhaps with another error."""
    may_be_gone: bool = False
    """Either list is right: a user has acknowledged it, or another run or entry has its work."""


def check(history: FailureHistory) -> Report:
    """Check the history of a simulation that has ended. The report counts each use of a rule."""
    checker = _Checker(history)
    for step in history.steps:
        checker.follow(step)
        if checker.report.violations:  # all later steps would repeat it
            break
    return checker.report


class _Checker:
    def __init__(self, history: FailureHistory) -> None:
        self.report = Report()
        self._history = history
        self._debts: list[Debt] = []
        self._tasks: dict[str, Task] = {}
        """By run ID, in the order in which they last ended."""
        self._members: dict[str, dict[str, Ending]] = defaultdict(dict)
        """By group, the newest run of each item or node."""
        self._unrepaired: set[str] = set()
        """The reruns that found nothing to do, and so have repaired nothing."""
        self._alerted: set[str] = set()
        """The jobs that have sent an alert, and no recovery since."""
        self._step = self._previous = history.steps[0]

    def follow(self, step: Step) -> None:
        self._previous, self._step = self._step, step
        self._apply(step)
        self._compare(step.listed)
        for job, run in {it.job: it for it in step.endings}.items():
            self._check_notifications(job, self._tasks[run.id])
        if step.shown is not None:
            self._compare(step.shown)
        for request in self._history.requests:
            if request.kind == "backfill" and request.backfill in step.backfills:
                self._check_backfill(request, step.backfills[request.backfill])

    def _apply(self, step: Step) -> None:
        for debt in self._debts[:]:
            if debt.task.run.state == "lost" and debt.task.run.id in step.active:
                self._close(debt, "a reconnect")
        for run in step.endings:
            self._end(task_of(self._history, run))
        for debt in self._debts[:]:
            if debt.work.node not in ("", *step.nodes):
                self._close(debt, "the removal of its node")
        for run_id, is_acknowledged in step.acknowledged.items():
            for debt in self._with_work(self._work_of(self._tasks[run_id])):
                debt.is_acknowledged, debt.may_be_gone = is_acknowledged, False
            self.report.counts["acknowledgments" if is_acknowledged else "undos"] += 1

    def _end(self, task: Task) -> None:
        run = task.run
        self._check_script(task)
        is_late = run.id in self._tasks and run.id not in self._previous.active
        if self._leaves_failure_open(task):
            self._unrepaired.add(run.id)
        if not is_late or run.state == "succeeded":  # a late failure undoes no rerun since the loss
            self._tasks.pop(run.id, None)
        self._tasks[run.id] = task
        if run.id in self._unrepaired:
            self._debts = [it for it in self._debts if it.task.run.id != run.id]
            self.report.counts["kept after a rerun with nothing to do"] += 1
        elif run.state == "succeeded" and self._is_idle(run):
            self._end_idle(task)
        elif run.state == "succeeded":
            self._succeed(task)
        elif is_late:
            self._correct(task)
        elif task.is_owed:
            self._open(task)
        elif run.reason == "dependency_failed" and self._is_lost(run.upstream):
            self._debts.append(Debt(task, task.work, is_held=True))
        if run.group:
            self._end_member(task)

    def _is_idle(self, run: Ending) -> bool:
        """Whether a success had nothing to do. Only an empty list lets it run no script."""
        processes = [it for it in self._history.executions if it.run_id == run.id]
        return not processes or processes[-1].exit_code == NOTHING

    def _end_idle(self, task: Task) -> None:
        """It repairs nothing, but shows that it was not lost after all."""
        for debt in self._debts[:]:
            if debt.task.run.id == task.run.id:
                self._close(debt, "a late success")
        if any(it.work.job == task.run.job for it in self._owed()):
            self.report.counts["kept after a run with nothing to do"] += 1

    def _leaves_failure_open(self, task: Task) -> bool:
        """Whether it repeats a listed run and found nothing to do."""
        run = task.run
        processes = [it for it in self._history.executions if it.run_id == run.id]
        if run.state != "succeeded" or not processes or processes[-1].exit_code != NOTHING:
            return False
        # A late result returns the failure that the lost rerun had replaced on the list.
        lost = {it.work for it in self._owed() if it.task.run.id == run.id}
        listed = [it for it in self._owed() if self._was_listed(it) or it.work in lost]
        listed = [it for it in listed if it.task.run.id != run.id and it.work.job == run.job]
        own = [it for it in listed if task.repeats(it.task) and it.task.run.slot == run.slot]
        own = own or [it for it in listed if _would_repair(task, it)]
        is_right = (run.attempt > 1 or bool(own)) == (run.reason == "warning")
        self._require(is_right, "nothing to do after a failure is a warning", task)
        return bool(own)

    def _check_script(self, task: Task) -> None:
        run, until = task.run, self._step.time + SKEW_SECONDS
        processes = (it for it in reversed(self._history.executions) if it.run_id == run.id)
        process = next(
            (it for it in processes if run.created - SKEW_SECONDS < it.began < until), None
        )
        if process is None:  # only an empty list lets a run succeed without a script
            is_empty_list = task.job.takes_items and not run.item
            self._require(run.state != "succeeded" or is_empty_list, "a success has run", task)
            return
        seen = process.value, process.business_date, process.item, process.file
        given = task.value, task.day, run.item, task.file
        is_right = seen == given and run.node in ("", process.node)
        self._require(is_right, "a script gets the inputs of its request", f"{task}, got {seen}")
        if run.state in ("succeeded", "failed") and process.attempt == run.attempt:
            is_true = (run.state == "succeeded") == (process.exit_code in SUCCESS_REASONS)
            self._require(is_true, "a result is that of its script", task)

    def _open(self, task: Task) -> None:
        own = (it for it in self._owed() if task.repeats(it.task) and self._was_listed(it))
        known = next(own, None)
        work = task.work
        if known and known.task.run.slot == task.run.slot:  # even with other values
            work = known.work
        elif known:  # it had reached no node or item, and its rerun has
            self._debts = [it for it in self._debts if it.is_held or it.work != known.work]
        acknowledged = [it.task.run for it in self._with_work(work) if it.is_acknowledged]
        self.report.counts["failures after an acknowledgment"] += len(acknowledged)
        is_repeat = any(
            (it.state, it.reason) == (task.run.state, task.run.reason) for it in acknowledged
        )
        self._debts.append(Debt(task, work))
        for debt in self._with_work(work):
            debt.is_acknowledged = debt.may_be_relisted = is_repeat
            debt.may_be_gone = False
        self.report.counts[f"opened as {task.run.state}"] += 1

    def _correct(self, task: Task) -> None:
        for debt in self._debts[:]:
            if debt.task.run.id == task.run.id:
                debt.task = task
                if task.run.state not in ("failed", "lost"):
                    self._close(debt, "a late kill")
                elif self._was_listed(debt):  # the true result needs attention again
                    for it in self._with_work(debt.work):
                        it.is_acknowledged = it.may_be_gone = False

    def _succeed(self, task: Task) -> None:
        run = task.run
        debts = [it for it in self._debts if it.work.job == run.job]
        own = [it for it in debts if task.repeats(it.task)]
        # A run that reached no node or item is replaced by the runs of its rerun.
        replaced = {it.work for it in own if it.task.run.slot != run.slot and self._was_listed(it)}
        for debt in debts:
            if debt in own or (debt.work in replaced and not debt.is_held):
                self._close(debt, "a late success" if debt.task.run.id == run.id else "its rerun")
                self.report.counts["reruns with other values"] += debt.work.value != task.work.value
            elif _is_same_share(run, debt.work) and self._stands_in(task, debt, own):
                self._supersede(task, debt, own)
            elif not debt.is_held:
                debt.may_be_gone |= debt.is_acknowledged  # it can be undone until the next success
                self.report.counts[f"kept without {_rule_of(debt)}"] += 1
        for debt in debts:
            if debt not in self._debts and self._was_listed(debt):
                self._close_dropped_runs(debt)
        if not run.group and run.reason is None:
            self._release_steps(run)

    def _close_dropped_runs(self, closed: Debt) -> None:
        """An entry shows its failed run rather than dropped runs, unless those are for a later date."""
        for debt in self._with_work(closed.work):
            if debt.task.was_dropped and debt.task.day <= closed.task.day:
                self._close(debt, "the end of its entry")

    def _release_steps(self, run: Ending) -> None:
        for debt in self._debts[:]:
            if debt.is_held and debt.task.run.upstream == run.id:
                self._debts.remove(debt)
                self._open(debt.task)
                self.report.counts["steps skipped in vain"] += 1

    def _supersede(self, task: Task, debt: Debt, own: list[Debt]) -> None:
        others = [it for it in self._with_work(debt.work) if it is not debt]
        undone = [it for it in others if it not in own and not self._stands_in(task, it, own)]
        if any(it.task.run.state == "lost" and self._was_listed(it) for it in others):
            # Its work is done. The lost run keeps the entry, which may show it after a reconnect.
            debt.may_be_gone = True
        elif self._was_listed(debt) and any(not it.task.was_dropped for it in undone):
            # Another failure keeps the entry open, and an entry shows its newest run.
            debt.may_be_gone = True
        else:
            self._close(debt, _rule_of(debt))

    def _stands_in(self, task: Task, debt: Debt, own: list[Debt]) -> bool:
        """A rerun also closes the earlier failures of its entry, even with other values."""
        if debt.is_held and debt.work.day:  # the lost run's output for that date is still to come
            return False
        if any(it.work == debt.work and self._was_listed(it) for it in own):
            task = replace(task, value=debt.work.value)
        return task.does(debt.work, debt.task)

    def _end_member(self, task: Task) -> None:
        run, members = task.run, self._members[task.run.group]
        if run.slot not in members or members[run.slot].created <= run.created:
            members[run.slot] = run
        if run.rerun_of:
            for debt in self._with_work(self._work_of(_for_group(task))):
                debt.may_be_gone = True  # the members of a dropped group now have their own results
        last = [it for it in self._step.endings if it.group == run.group][-1]
        if run is not last or run.group in self._step.active.values():
            return
        result = Launch(task.job, [*members.values()], [], None).result
        if result == "nothing":
            return
        if result == "success":
            self._complete_group(_for_group(task))
        elif all(it.task.run.group != run.group for it in self._owed()):
            # A dropped group without inputs of its own is one failure.
            problems = [self._tasks[it.id] for it in members.values() if it.state != "succeeded"]
            if all(it.causes_drop_alert and not it.is_owed for it in problems):
                self._open(_for_group(problems[0]))

    def _complete_group(self, group: Task) -> None:
        debts = [it for it in self._debts if it.work.job == group.job.name and not it.work.node]
        own = [it for it in debts if group.repeats(it.task)]
        for debt in debts:
            debt.may_be_gone |= debt.is_acknowledged  # it can be undone until the next success
            is_absent = debt.work.item not in self._members[group.run.group]
            failed = debt.task.run
            if debt.work.item and self._may_lack_input(group, debt):
                continue
            is_relisted = failed.workflow == group.run.workflow and self._was_listed(debt)
            if debt.work.item and is_absent and is_relisted and group.run.rerun_of:
                for it in self._with_work(debt.work):
                    self._close(it, "a group without its item")
            if debt.work.item and (group.run.rerun_of or failed.ended > group.run.created):
                continue  # the group's list is older than the failure
            if debt.work.item and debt.work.time not in (None, group.run.nominal_time):
                continue  # another time of that date can have another list
            if debt in own or (is_absent and self._stands_in(group, debt, own)):
                self._close(debt, "a group without its item")

    def _may_lack_input(self, group: Task, debt: Debt) -> bool:
        """Whether a group for the failed time has a warning, so the item stays listed."""
        members = self._members[group.run.group].values()
        has_warning = any(it.state != "succeeded" or it.reason == "warning" for it in members)
        listed = (it.task for it in self._with_work(debt.work) if self._was_listed(it))
        return has_warning and any(map(group.is_meant_for, listed))

    def _compare(self, listed: frozenset[Listed]) -> None:
        tasks = {it: self._tasks[it.run_id] for it in listed}
        works = {it: self._work_of(task) for it, task in tasks.items() if not task.only_alerts}
        self._debts = [it for it in self._debts if not it.may_be_gone or it.work in works.values()]
        owed = {it.work: it for it in self._owed()}
        for work, debt in owed.items():
            self._require(work in works.values(), "all owed work is listed", debt.task)
            is_old = self._step.time - debt.task.run.ended > DAY_SECONDS
            self.report.counts["listed for over a day"] += is_old
        numbers = Counter(works.values())
        for entry, work in works.items():
            task = self._tasks[entry.run_id]
            self._require(work in owed, "only owed work is listed", task)
            self._require(numbers[work] == 1, "the same work is one entry", task)
            for debt in (it for it in self._with_work(work) if it.may_be_relisted):
                debt.is_acknowledged &= entry.is_acknowledged
                debt.may_be_relisted = False
                self.report.counts["acknowledged repeats"] += debt.is_acknowledged
            is_right = work not in owed or owed[work].is_acknowledged == entry.is_acknowledged
            self._require(is_right, "only users acknowledge", task)

    def _check_notifications(self, job: str, last: Task) -> None:
        """`last` is the job's last run that this step has ended."""
        sent = (it for it in self._history.notifications if it.raised == self._step.time)
        kinds = {it.kind for it in sent if it.job == job}
        debts = [it for it in self._owed() if it.work.job == job]
        # Commands at one instant cannot be told apart, so the last one answers for a recovery.
        steps = (it for it in reversed(self._history.steps) if it.time == self._step.time)
        ending = (it for it in steps if any(run.job == job for run in it.endings))
        if "recovery" in kinds and next(ending) is self._step:
            # The failures of the successful group itself are those that it tolerates.
            tolerated = {it.work for it in debts if it.task.run.group == last.run.group != ""}
            # One command can report a success and then a failure.
            earlier = (it for it in debts if it.task.run not in self._step.endings)
            left = [str(it.task) for it in earlier if it.work not in tolerated]
            self._require(not left, "no recovery while work is owed", left)
        if job in self._alerted and not debts and self._is_recovery(last):
            self._require("recovery" in kinds, "a recovery follows the last fix", last)
        if "recovery" in kinds:
            self._alerted.discard(job)
        elif kinds & _ALERTS:
            self._alerted.add(job)

    def _is_recovery(self, task: Task) -> bool:
        """Whether a run ends its job's alert, if nothing is owed any more."""
        run = task.run
        if run.group in {*self._step.active.values()} - {""}:
            return False
        results = self._members[run.group].values() if run.group else [run]
        if any(it.state != "succeeded" for it in results) or all(map(self._is_idle, results)):
            return False
        if not (task.is_for_the_past or task.is_date_given):
            return True
        # A success for the past says nothing about a newer run that was dropped with an alert.
        others = (it for it in self._tasks.values() if it.job is task.job and it.was_dropped)
        is_older = any(it.run.nominal_time > run.nominal_time or it.day > task.day for it in others)
        was_owed = any(it.job == run.job and not it.is_acknowledged for it in self._previous.listed)
        return was_owed and not is_older

    def _check_backfill(self, request: FailureRequest, state: str) -> None:
        tasks = [it for it in self._tasks.values() if it.request is request]
        missing = {*request.times} - {it.run.nominal_time for it in tasks}
        # A later run without that item or node does the time's work only once all of it succeeds.
        is_done = partial(self._is_done, is_lenient=state == "succeeded")
        undone = [str(it) for it in tasks if not is_done(it) and not self._had_no_input(it)]
        subject = f"{request.backfill} is {state}: {[*missing, *undone]}"
        if state == "succeeded":
            self._require(
                not (missing or undone), "a succeeded backfill has done all work", subject
            )
            self.report.counts["repaired backfills"] += any(
                it.run.state == "failed" for it in tasks
            )
        elif state != "running":
            has_work = undone or any(map(self._lacks_a_step, tasks))
            self._require(has_work, "a failed backfill has work left", subject)

    def _lacks_a_step(self, task: Task) -> bool:
        """Whether it found nothing to do after a failure, and a next step has not been done since."""
        run, launches = task.run, defaultdict(dict)
        if run.reason != "warning":
            return False
        for it in (it.run for it in self._tasks.values()):
            if it.nominal_time == run.nominal_time and it.ended > run.ended:
                launches[it.job, it.workflow][it.slot] = it.state
        done = {job for (job, _), it in launches.items() if {*it.values()} == {"succeeded"}}
        return any(
            it.after == run.job and it.name not in done for it in self._history.jobs.values()
        )

    def _had_no_input(self, step: Task) -> bool:
        """Whether a step was never due, because the step before it produced nothing."""
        tries = [
            it.run
            for it in self._tasks.values()
            if (it.run.job, it.run.workflow) == (step.job.after, step.run.workflow)
        ]
        reasons = {it.reason for it in tries if it.state == "succeeded"}
        return step.run.reason == "nothing_to_do" or (bool(reasons) and None not in reasons)

    def _is_done(self, task: Task, *, is_lenient: bool) -> bool:
        """Whether it or a later script has succeeded for its time, or for its date on request."""
        run = task.run
        # A rerun with other values is one more try at the work that it repeats.
        values = {it.work.value for it in self._tasks.values() if it is task or task.repeats(it)}
        for it in dropwhile(lambda it: it is not task, self._tasks.values()):
            if not is_lenient and it.run.ended < run.ended:
                continue  # it was reported later, but the failed script had the last word
            is_same_share = run.slot in ("", it.run.slot)
            if it.run.group and not run.slot and it.run.workflow != run.workflow:
                members = self._members[it.run.group].values()  # one of them is not the whole step
                is_active = it.run.group in self._step.active.values()
                is_whole = not is_active and all(
                    each.state == "succeeded" and each.id not in self._unrepaired
                    for each in members
                )
                is_same_share = is_lenient or is_whole
            is_same_share |= is_lenient and self._lacks_share(it.run, run)
            has_succeeded = it.run.state == "succeeded" and it.run.id not in self._unrepaired
            if it.job is task.job and has_succeeded and is_same_share:
                is_for_date = it.is_date_given and it.day == task.day
                has_values = it.work.value in values or it.repeats(task)
                if has_values and (it.run.nominal_time == run.nominal_time or is_for_date):
                    return True
        return False

    def _lacks_share(self, run: Ending, failed: Ending) -> bool:
        if failed.node:
            return failed.node not in self._step.nodes and run.workflow != failed.workflow
        # Another time of the same date can have another list.
        is_same_time = run.nominal_time == failed.nominal_time
        return bool(failed.item) and is_same_time and failed.item not in self._members[run.group]

    def _is_lost(self, run_id: str) -> bool:
        return self._tasks[run_id].run.state == "lost"

    def _was_listed(self, debt: Debt) -> bool:
        """Whether its run stood for its entry before this step."""
        return any(it.run_id == debt.task.run.id for it in self._previous.listed)

    def _owed(self) -> list[Debt]:
        return [it for it in self._debts if not it.is_held]

    def _with_work(self, work: Work | None) -> list[Debt]:
        return [it for it in self._owed() if it.work == work]

    def _work_of(self, task: Task) -> Work | None:
        """Return the owed work for which a run on the list stands. Any member stands for its group."""
        works = {it.task.run.id: it.work for it in self._owed()}
        return works.get(task.run.id) or works.get(_for_group(task).run.id)

    def _close(self, debt: Debt, cause: str) -> None:
        self._debts.remove(debt)
        self.report.counts[f"closed by {cause}"] += not debt.is_held

    def _require(self, holds: object, rule: str, subject: object) -> None:
        self.report.counts[rule] += 1
        if not holds:
            self.report.violations.append((rule, f"at {self._step.time:.2f}, {subject}"))


def _is_same_share(run: Ending, work: Work) -> bool:
    # A failure without a node is closed on any node, except in a group.
    nodes = {run.node} if run.group else {run.node, ""}
    return work.node in nodes and work.item == run.item


def _would_repair(task: Task, debt: Debt) -> bool:
    """Whether a user meant to repair another workflow run's failure with this run."""
    if task.run.workflow == debt.task.run.workflow or not _is_same_share(task.run, debt.work):
        return False
    return task.is_meant_for(debt.task) and task.does(debt.work, debt.task)


def _for_group(member: Task) -> Task:
    run = member.run
    return replace(member, run=replace(run, id=f"group {run.group}", node="", item="", slot=""))


def _rule_of(debt: Debt) -> str:
    """Name the most specific row of the manual that applies."""
    work, recovery = debt.work, debt.task.job.recovery
    rows = (
        (recovery != "auto", f"a run that suits {recovery}"),
        (work.file, "the same file"),
        (work.time is not None, "the same time"),
        (work.value != DEFAULT_VALUE, "the same values"),
        (work.item, "the same item"),
        (work.node, "the same node"),
        (work.day, "the same date"),
    )
    return next((name for applies, name in rows if applies), "a later run")
