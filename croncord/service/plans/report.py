"""Last phase of a plan: describe the checked steps."""

from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.jobs.credentials import masked_job
from croncord.domain.model import Job, JobSpec, join_names
from croncord.jobfiles.plan import spec_differences, work_of
from croncord.operations.job_plans import FieldDifference, Plan, PlannedChange
from croncord.service.adoption_status import deletion_warnings
from croncord.service.auth.redaction import is_masked_for
from croncord.service.auth.visibility import sees
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.lookup import seen_jobs
from croncord.service.plans.comparison import Comparison, Step
from croncord.service.plans.run_changes import RunForecast
from croncord.text.diff import unified_diff
from croncord.text.timestamps import iso_utc

_ERRORS_MAX: Final = 10_000
_DIFF_CHARACTERS_PER_JOB: Final = 64_000
_DIFF_CHARACTERS_PER_PLAN: Final = 4_000_000


class PlanReport:
    """Builds the `Plan` of a comparison. Without a forecast, script diffs are omitted too."""

    def __init__(
        self, comparison: Comparison, warnings: JobWarnings, forecast: RunForecast | None
    ) -> None:
        self._comparison = comparison
        self._warnings = warnings
        self._forecast = forecast
        self._diff_characters_left = _DIFF_CHARACTERS_PER_PLAN

    async def build(self) -> Plan:
        steps = self._comparison.steps
        if not self._comparison.caller.source_name:  # a source holds the commit instead
            await self._warn_of_likely_renames()
        errors = [*self._comparison.errors, *(error for step in steps for error in step.errors)]
        # Placeholders of rejected jobs would cause false warnings about workflows.
        ignored = ("after",) if errors else ()
        items = [await self._item(step, ignored) async for step in paced(steps) if not step.errors]
        notes = self._comparison.notes
        if len(errors) > _ERRORS_MAX:
            notes.append(f"Only the first {_ERRORS_MAX:,} of {len(errors):,} errors are shown.")
            del errors[_ERRORS_MAX:]
        return Plan(can_apply=not errors, applied=False, items=items, errors=errors, notes=notes)

    async def _item(self, step: Step, ignored_fields: tuple[str, ...]) -> PlannedChange:
        old = step.old
        spec = step.spec
        differences = []
        script_diff = ""
        runs = None
        if spec and step.change in ("create", "update"):
            before, after = self._shown(old, spec)
            differences = [FieldDifference.of(it) for it in spec_differences(before, after)]
            if end := self._comparison.removed_pause_end(step):
                was = f"until {iso_utc(end)}"
                differences.append(FieldDifference(field="paused", before=was, after=True))
            script_diff = self._script_diff(before, after) if self._forecast else ""
        if self._forecast and step.change in ("create", "update", "delete"):
            runs = await self._forecast.changes(old, spec)
        warnings = await self._warnings.of(spec, old, ignored_fields) if spec else []
        if old and step.change == "delete":
            warnings += deletion_warnings(self._comparison.state, old)
        return PlannedChange.of(
            step.location,
            job=step.name,
            change=step.change,
            renamed_from=step.renamed_from,
            version=old.version if old else 0,
            differences=differences,
            script_diff=script_diff,
            runs=runs,
            warnings=step.warnings + warnings + self._rename_warnings(step),
            schedule_summary=await self._warnings.changed_schedule(spec, old) if spec else None,
        )

    def _shown(self, old: Job | None, spec: JobSpec) -> tuple[JobSpec | None, JobSpec]:
        """Return both sides of a change. A source's plan is stored for others to read."""
        comparison = self._comparison
        caller = comparison.caller
        before = comparison.visible_spec(old) if old else None
        if not caller.source_name and not (old and is_masked_for(comparison.state, caller, old)):
            return before, spec
        after = masked_job(spec)
        if before is None:
            return None, after
        return masked_job(before), after

    def _script_diff(self, before: JobSpec | None, after: JobSpec) -> str:
        if before and before.script == after.script:
            return ""
        left = min(_DIFF_CHARACTERS_PER_JOB, self._diff_characters_left)
        old_lines, new_lines = _lines(before.script if before else "", after.script)
        lines = []
        for line in unified_diff(old_lines, new_lines):
            left -= len(line) + 1
            if left < 0:
                lines.append("\\ The rest of this diff is omitted, because it is too long")
                break
            lines.append(line)
        diff = "".join(f"{line}\n" for line in lines)
        self._diff_characters_left -= len(diff)
        return diff

    def _rename_warnings(self, step: Step) -> list[str]:
        comparison = self._comparison
        others = sorted(
            job.name
            for job in comparison.state.downstream_jobs(step.renamed_from)
            if sees(comparison.caller, job) and not comparison.mentions(job)
        )
        return (
            [f"The rename also updates the dependencies of {join_names(others)}."] if others else []
        )

    async def _warn_of_likely_renames(self) -> None:
        comparison = self._comparison
        new = [(it, it.spec) for it in comparison.steps if it.spec and it.change == "create"]
        if not new:
            return
        scripts = {spec.script for _, spec in new}
        absent = {
            work_of(job.spec): job.name
            async for job in paced(seen_jobs(comparison.state, comparison.caller))
            if job.spec.script in scripts and not comparison.mentions(job)
        }
        if not absent:
            return
        async for step, spec in paced(new):
            if name := absent.pop(work_of(spec), None):
                step.warnings.append(
                    f"Job {name!r} runs the same script. If you renamed it, set renamed_from to "
                    f"{name!r} to keep its ID and run history."
                )


def _lines(before: str, after: str) -> tuple[list[str], list[str]]:
    """Split two scripts. A missing final newline is marked only if the other script has one."""
    old, new = (it.removesuffix("\n").split("\n") if it else [] for it in (before, after))
    if old and new and before.endswith("\n") != after.endswith("\n"):
        (new if before.endswith("\n") else old)[-1] += "\n\\ No newline at end of file"
    return old, new
