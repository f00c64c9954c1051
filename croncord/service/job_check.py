"""A definition, looked at before it is saved: what is wrong, what is odd, what will happen."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import datetime
from itertools import islice
from statistics import median

from croncord.calendars import closed_by
from croncord.domain.lifecycle import RunState
from croncord.domain.model import Calendar, Job, JobSpec
from croncord.domain.parameters import preset_values
from croncord.domain.policy import matches
from croncord.domain.preview import iso_utc
from croncord.domain.run_history import span
from croncord.domain.ticks import pace, ticks_after
from croncord.domain.written_fields import misplaced_field_warnings
from croncord.errors import FieldError, Invalid
from croncord.pacing import paced
from croncord.schedule import clock_change_notes, reading_notes
from croncord.schedule.explain import explain
from croncord.service.caller import Caller
from croncord.service.edits import tick_changes
from croncord.service.lookup import may_use_secret, naming_errors, plainly_named, sees
from croncord.service.patterns import PatternChecker
from croncord.service.pending_reason import without_cpu_limits
from croncord.service.placing import placement
from croncord.service.script_check import ScriptFacts, script_facts
from croncord.service.slots import Slots
from croncord.service.state_client import StateClient
from croncord.service.views import Json
from croncord.state.jobs_apply import timing
from croncord.state.state import ClusterState
from croncord.vitals import NodeReport

SHOWN_TIMES = 10
_LOOKED_AT = 10_000
"""So many ticks are looked at for those that calendars let run."""
_SYNTAX_CHECKS_AT_ONCE = 2

SyntaxCheck = Callable[[str, str], Awaitable[Sequence[tuple[int, str]]]]
"""Given a script and its language (`bash`, `sh`, `python`), finds wrong lines without running it."""


class JobCheck:
    """Reports on definitions."""

    def __init__(
        self,
        state_client: StateClient,
        check_syntax: SyntaxCheck | None,
        node_reports: Callable[[], Sequence[NodeReport]],
        patterns: PatternChecker,
    ) -> None:
        self._state_client = state_client
        self._node_reports = node_reports
        self._check_syntax = check_syntax
        self._syntax_slots = Slots("script checks", _SYNTAX_CHECKS_AT_ONCE)
        self._patterns = patterns

    async def report(self, caller: Caller, fields: Json, state: ClusterState) -> Json:
        """Return `{valid, errors, warnings, next, description, notes, script, matching_nodes, placement, ticks}`.

        `ticks` tells which appear and vanish within a day when it is saved over the job of that id,
        else of that name. What can be told in spite of a wrong field is told: the next times need no name.
        """
        name = fields.get("name")
        taken = state.job_named(name) if isinstance(name, str) else None
        old = state.jobs.get(str(fields.get("id"))) or taken
        stored = old.spec if old is not None and sees(caller, old) else None
        errors, spec = await self._read(caller, fields, stored)
        if taken is not None and taken.id != fields.get("id"):
            errors.append(FieldError("name", f"job {taken.name!r} already exists"))
        if spec is not None:
            spec = plainly_named(spec, old)
            errors += naming_errors(spec, old)
            errors += await self._patterns.value_errors(caller, preset_values(spec))
        told: Json = {
            "valid": not errors,
            "errors": [{"field": e.field, "message": e.message} for e in errors],
            "warnings": [],
            "next": [],
            "description": "",
            "notes": [],
            "script": await self._script(caller, fields.get("script")),
            "matching_nodes": [],
            "placement": "",
            "ticks": None,
        }
        if spec is not None:
            if old is not None and not sees(caller, old):
                old = None
            wrong = {e.field.partition(".")[0] for e in errors}
            told |= await self._forecast(spec, state, wrong, old)
            told["warnings"] += [
                *misplaced_field_warnings(spec),
                *_unseen_upstream(spec, state, caller),
                *_never_in_one_flow(spec, state),
                *_unseen_secrets(spec, state, caller),
            ]
        return told

    async def _read(
        self, caller: Caller, fields: Json, stored: JobSpec | None
    ) -> tuple[list[FieldError], JobSpec | None]:
        """Return the errors, and the definition with harmless values in place of wrong fields."""
        try:
            return [], await self._patterns.read_job(caller, fields, stored)
        except Invalid as error:
            errors = list(error.errors)
        wrong = {e.field.partition(".")[0] for e in errors}
        rest = {"name": "job", "script": "true"}
        rest |= {name: value for name, value in fields.items() if name not in wrong}
        try:
            return errors, await self._patterns.read_job(caller, rest, stored)
        except Invalid as error:
            # Contradictions between fields show only now; there is no forecast then.
            return errors + list(error.errors), None

    async def _forecast(
        self, spec: JobSpec, state: ClusterState, wrong: set[str], old: Job | None
    ) -> Json:
        now = self._state_client.now()
        times: list[datetime] = []
        told: Json = {}
        warnings = []
        if not wrong & {"schedule", "timezone", "dst", "start_at", "end_at"}:
            told["ticks"] = tick_changes(spec, old, now)
            key = old.id if old is not None else ""
            is_kept = old is not None and timing(old.spec) == timing(spec)
            anchor = old.anchor if old is not None and is_kept else now
            ticks = islice(ticks_after(spec, key, anchor, now), _LOOKED_AT)
            calendars = [it for name in spec.calendars if (it := state.calendars.get(name))]
            times = await _first_allowed(ticks, calendars)
            notes = [
                note
                async for expr in paced(spec.schedule)
                for note in (
                    *reading_notes(expr, key),
                    *clock_change_notes(expr, spec.timezone, now, spec.dst, hash_key=key),
                )
            ]
            told["description"] = "; ".join(explain(expr, key) for expr in spec.schedule)
            told["notes"] = list(dict.fromkeys(notes))
            if not times and spec.schedule != ("@manual",):
                warnings.append(
                    "The job's calendars block all of its upcoming scheduled runs."
                    if next(ticks_after(spec, key, anchor, now), None)
                    else "The schedule has no future run times."
                )
        if old is not None:
            warnings += _too_slow(old, state, spec)
        warnings += [
            f"Calendar {name!r} does not exist yet."
            for name in spec.calendars
            if name not in state.calendars
        ]
        if "target" not in wrong:
            nodes = [node for node in state.nodes.values() if matches(spec.target, node)]
            told["matching_nodes"] = [node.name for node in nodes]
            told["placement"] = placement(state, spec).text
            if not nodes:
                warnings.append(
                    "No node currently matches the job's target, so its runs would be missed."
                )
            elif not any(node.up and not node.draining for node in nodes):
                warnings.append("All matching nodes are currently down or draining.")
            elif spec.limits.cpu_percent is not None and without_cpu_limits(
                self._node_reports()
            ).issuperset(node.name for node in nodes):
                warnings.append(
                    "No matching node can currently enforce limits.cpu_percent, so runs would "
                    "not start. Run `croncord node show` to see what a node is missing."
                )
        return told | {"next": [iso_utc(time) for time in times], "warnings": warnings}

    async def _script(self, caller: Caller, script: object) -> Json:
        text = script if isinstance(script, str) else ""
        facts: ScriptFacts = script_facts(text)
        findings = list(facts.findings)
        if self._check_syntax is not None and facts.language and text.strip():
            async with self._syntax_slots.hold(caller.name):
                findings += await self._check_syntax(text, facts.language)
        return {
            "interpreter": facts.interpreter,
            "lines": facts.lines,
            "line_ends": facts.line_ends,
            "findings": [{"line": line, "message": message} for line, message in findings],
        }


async def _first_allowed(
    ticks: Iterable[datetime], calendars: Sequence[Calendar]
) -> list[datetime]:
    """Return the first scheduled times that the calendars allow."""
    times = []
    async for tick in paced(ticks):
        if not closed_by(calendars, tick):
            times.append(tick)
        if len(times) == SHOWN_TIMES:
            break
    return times


def _too_slow(old: Job, state: ClusterState, spec: JobSpec) -> list[str]:
    """Warn when the last runs took longer than there is between two ticks."""
    took = [
        (run.finished_at - run.started_at).total_seconds()
        for run in state.recent.get(old.id, ())
        if run.state is RunState.SUCCEEDED and run.started_at and run.finished_at
    ]
    between = pace(spec.schedule, spec.timezone)
    if not took or between is None or median(took) <= between:
        return []
    usual = span(round(median(took)))
    return [
        (
            f"Recent runs took about {usual}, which is longer than the {span(between)} between "
            "scheduled runs."
        )
    ]


def _unseen_upstream(spec: JobSpec, state: ClusterState, caller: Caller) -> list[str]:
    found = {
        entry.job: state.job_named(entry.job) for entry in spec.after if entry.job != spec.name
    }
    return [
        f"Upstream job {name!r} does not exist yet."
        for name, job in found.items()
        if job is None or not sees(caller, job)
    ]


def _never_in_one_flow(spec: JobSpec, state: ClusterState) -> list[str]:
    """Warn when no job starts all those that a job waits for together."""
    names = dict.fromkeys(entry.job for entry in spec.after)
    if spec.after_mode == "any" or len(names) < 2:
        return []
    if set.intersection(*(_with_all_before(state, name) for name in names)):
        return []
    listed = ", ".join(names)
    return [
        (
            f"This job would never start: it waits for all of {listed} to finish in the same "
            "workflow, but no workflow runs all of those jobs."
        )
    ]


def _with_all_before(state: ClusterState, name: str) -> set[str]:
    """Return the job of that name and those that it runs after, however far."""
    found, todo = {name}, [name]
    while todo:
        job = state.job_named(todo.pop())
        before = {entry.job for entry in job.spec.after} if job is not None else set()
        todo += before - found
        found |= before
    return found


def _unseen_secrets(spec: JobSpec, state: ClusterState, caller: Caller) -> list[str]:
    found = {name: state.secrets.get(name) for name in spec.secrets}
    return [
        f"Secret {name!r} does not exist. Before you save, create the secret or remove it from "
        "the job."
        for name, secret in found.items()
        if secret is None or not may_use_secret(caller, secret)
    ]
