"""Disables and restores systemd timers.

systemd may trigger a timer long after its scheduled time, and only remembers the last trigger
across a stop or a reboot if the timer is persistent. Every timer is therefore persistent while it
moves. An adoption reads its handover time from the stamp, and a release writes it there.

If systemd has not yet started a run that is due, because of AccuracySec or RandomizedDelaySec, the
adopting job starts it at once.
"""

from collections.abc import Generator, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from croncord.features.discovery.host import files, systemd
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.orders import GONE, refused, waiting, why_not_adoptable
from croncord.features.discovery.host.timer_files import TimerFiles, TimerMarker, discard_staging
from croncord.features.discovery.host.timers import ALL_TIMERS, Timers
from croncord.features.discovery.messages import Order, Result
from croncord.features.imports.crontab.marker import Marker
from croncord.protocol.systemd_units import UnitState
from croncord.text.os_errors import os_error_text

Steps = Generator[None, None, Result]
"""Each `yield` waits for a `systemctl daemon-reload`, and raises OSError if that fails."""


class TimerMoves:
    """Carries out orders side by side, so that they share their reloads."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._timers = Timers(machine, with_users=False)  # a home directory may hang

    def run(self, orders: Sequence[Order]) -> dict[str, Result]:
        """Return the results by job ID."""
        if not self._machine.read_only:
            discard_staging(self._machine)
        results: dict[str, Result] = {}
        moves: dict[str, tuple[Order, Steps]] = {}
        for order in orders:
            name = Path(order.entry.file).name
            if name in moves:
                results[order.job_id] = waiting(f"another job is moving {name}")
            else:
                moves[name] = order, _Move(self._machine, self._timers, order, name).steps()
        failure: OSError | None = None
        while True:
            for name, (order, steps) in list(moves.items()):
                if result := _advance(name, steps, failure):
                    results[order.job_id] = result
                    del moves[name]
            if not moves:
                return results
            failure = _reload()


def _advance(name: str, steps: Steps, failure: OSError | None) -> Result | None:
    """Continue a move up to its next reload. Return its result if it has ended."""
    try:
        if failure is None:
            next(steps)
        else:
            steps.throw(failure)
    except StopIteration as end:
        result: Result = end.value
        return result
    except OSError as error:  # the next attempt finds out what happened
        return waiting(f"cannot change {name}: {os_error_text(error)}")
    return None


def _reload() -> OSError | None:
    try:
        systemd.systemctl("daemon-reload")
    except OSError as error:
        return error
    return None


class _Move:
    """One order. It can be interrupted anywhere, also by a reboot, and then be repeated."""

    def __init__(self, machine: Machine, timers: Timers, order: Order, name: str) -> None:
        self._machine = machine
        self._timers = timers
        self._order = order
        self._name = name
        self._files = TimerFiles(machine, name)
        self._receipts = files.Receipts(machine)
        self._before = timers.states.get(name, UnitState())

    def steps(self) -> Steps:
        unreadable = self._timers.unreadable
        if cause := unreadable.get(ALL_TIMERS) or unreadable.get(self._name):
            return waiting(f"cannot read {self._name}: {cause}")
        if self._order.action in ("adopt", "cancel"):
            return (yield from self._adopt())
        return (yield from self._release())

    def _own_marker(self) -> TimerMarker | None:
        found = self._files.read_marker()
        return found if found and found.marker.job_id == self._order.job_id else None

    def _adopt(self) -> Steps:
        own = self._own_marker()
        found = self._timers.found.get(self._name)
        if own is None or (own.is_final and found is not None and found.entry.is_active):
            reason = why_not_adoptable(self._machine, self._order, found)
            if not reason:
                return (yield from self._disable(None))
            after = self._order.after
            if own is None or self._before.is_running or (after and own.marker.at <= after):
                return refused(reason)
        if reason := self._machine.read_only:
            return Result(outcome="done", at=own.marker.at) if own.is_final else waiting(reason)
        if own.is_final:
            return (yield from self._finish(own.marker.at))
        return (yield from self._disable(own))

    def _disable(self, own: TimerMarker | None) -> Steps:
        """Begin or continue an adoption. The links go first, so that no boot undoes the stop."""
        try:
            own = own or self._mark()
            self._files.begin_persistence()
            yield
            state = self._reloaded_state()
            own = self._record(own, state, is_final=False)
            self._files.remove_links(own.links)
            if state.is_running or state.has_job:
                systemd.change_only(self._name, "stop")
        except OSError as error:
            return (yield from self._undo_adoption(error))
        own = self._record(own, systemd.state_of(self._name), is_final=True)
        return (yield from self._finish(own.marker.at))

    def _mark(self) -> TimerMarker:
        old = self._files.read_marker()
        at = self._counts_from(self._before) if self._before.is_running else None
        own = TimerMarker(
            Marker(self._order.job_id, at or self._machine.now()),
            is_final=False,
            links=(old.links if old else {}) | self._timers.links_of(self._name),
            owns_folder=old.owns_folder if old else not self._files.folder.exists(),
            blocks_start=self._timers.is_wanted_by_service(self._name),
        )
        self._receipts.delete(self._order.job_id)
        if not self._before.is_persistent:  # an old stamp would start a run at the next boot
            self._files.remove_stamp()
        self._files.write_marker(own)
        return own

    def _counts_from(self, state: UnitState) -> datetime | None:
        """Return the time from which systemd computes the next run."""
        last = state.time("LastTriggerUSec")
        if state["TimersCalendar"]:
            return last or (state.time("InactiveExitTimestamp") if state.is_running else None)
        started = self._timers.service_of(self._name).time("InactiveExitTimestamp")
        return max(filter(None, (last, started)), default=None)

    def _record(self, own: TimerMarker, state: UnitState, *, is_final: bool) -> TimerMarker:
        times = (own.marker.at, self._counts_from(state), self._files.stamp(), self._order.after)
        at = max(filter(None, times)).replace(microsecond=0)
        own = own._replace(marker=own.marker._replace(at=at), is_final=is_final)
        self._files.update_marker(own)
        return own

    def _undo_adoption(self, error: OSError) -> Steps:
        """Refuse the order if the timer still runs. Otherwise only a later attempt can help."""
        if (own := self._own_marker()) and not own.is_final:
            state = systemd.state_of(self._name)
            if state.has_job or not state.is_running:
                raise error
            self._files.restore_links(own.links)
            self._files.remove_marker(own)
            with suppress(OSError):  # the timer runs without a reload too
                yield from self._tidy()
        return refused(f"cannot disable {self._name}: {os_error_text(error)}")

    def _release(self) -> Steps:
        order = self._order
        read_only = self._machine.read_only
        own = self._own_marker()
        at = self._receipts.time_of(order.job_id)
        is_preparation = order.action == "prepare_release"
        if own is None:
            if at is None and not self._before.is_running:
                return refused(GONE)
            if not is_preparation and not read_only:
                yield from self._tidy()
            return self._done(at)
        stamp = self._files.stamp()
        has_run = at is not None and stamp is not None and stamp > at
        is_systemds = self._before.is_running or has_run
        if read_only:
            return waiting(read_only) if is_systemds and at else refused(read_only)
        if not is_systemds and not is_preparation:
            self._forget_release()
        if not is_systemds and (result := self._before_start()):
            return result
        if is_preparation:
            return Result(outcome="ready")
        return (yield from self._enable(own, at if has_run else None))

    def _before_start(self) -> Result | None:
        """Return the result of a release that cannot start the timer now."""
        for unit in (self._before, self._timers.service_of(self._name)):
            if unit["LoadState"] == "masked":
                return refused(f"{unit['Id']} is masked; run `systemctl unmask` on it first")
            if not unit.is_loaded:
                return refused(GONE)
        if self._order.after is not None and self._machine.now() <= self._order.after:
            reason = "waiting for the host's clock to pass the job's last scheduled time"
            return Result(outcome="ready", reason=reason, retry_seconds=2)
        return None

    def _enable(self, own: TimerMarker, handed_over: datetime | None) -> Steps:
        """Start the timer before it gets its links, so that no boot starts it unnoticed."""
        if not self._before.is_running:
            try:
                yield from self._start(has_run=handed_over is not None)
            except OSError as error:
                state = systemd.state_of(self._name)
                if handed_over or state.is_running or state.has_job:
                    raise
                self._forget_release()
                with suppress(OSError):  # the timer stays disabled without a reload too
                    yield from self._tidy()
                return refused(f"cannot start {self._name}: {os_error_text(error)}")
        self._files.restore_links(own.links)
        self._files.remove_marker(own)
        return (yield from self._finish(self._receipts.time_of(self._order.job_id)))

    def _start(self, *, has_run: bool) -> Generator[None]:
        self._files.begin_persistence()
        yield
        state = self._reloaded_state()
        if not has_run:
            at = self._machine.now()
            self._receipts.store(self._order.job_id, at)
            self._files.set_stamp(at)
        elif last_run := self._files.stamp():  # it had no links yet, so a reboot has stopped it
            self._receipts.add_lapse(self._order.job_id, last_run, self._machine.now())
        if not state["TimersCalendar"]:  # with a stamp, systemd skips OnBootSec and never begins
            self._files.remove_stamp()
        systemd.change_only(self._name, "start")
        if not systemd.state_of(self._name).is_running:
            raise OSError(f"systemd did not start it; see `systemctl status {self._name}`")

    def _forget_release(self) -> None:
        self._receipts.delete(self._order.job_id)
        self._files.end_persistence()

    def _reloaded_state(self) -> UnitState:
        state = systemd.state_of(self._name)
        if state.is_loaded and not state.is_persistent:
            raise OSError("one of its drop-ins sets Persistent=false; remove that line")
        return state

    def _finish(self, at: datetime | None) -> Steps:
        self._files.end_persistence()
        yield from self._tidy()
        return self._done(at)

    def _done(self, at: datetime | None) -> Result:
        return Result(outcome="done", at=at, lapses=self._receipts.lapses(self._order.job_id))

    def _tidy(self) -> Generator[None]:
        yield
        state = systemd.state_of(self._name)
        if state.is_loaded and not state.is_persistent:
            self._files.remove_stamp()
