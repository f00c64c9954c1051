"""Plans and applies the changes of an import command, in the same way as `job apply`."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Self

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.jobs.checks import get_job, note_warnings
from croncord.cli.jobs.saving import Saving, plan_to_apply
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.domain.jobs.validation import composed
from croncord.errors import Forbidden
from croncord.features.imports.changes import Change, ChangeSet, Refusal, nothing_imported
from croncord.features.imports.crontab.sync import Stale
from croncord.features.imports.imported_jobs import ImportedJob
from croncord.jobfiles.lines import Lines
from croncord.jobfiles.reader import Definition, JobFiles
from croncord.operations.job_plans import (
    PlannedChange,
    PlanRequest,
    is_import_warning,
    pause_warnings,
)


class ImportPlan:
    """Records in each item why it is not imported, both when planning and when applying."""

    def __init__(self, client: Transport, items: Sequence[ImportedJob], changes: ChangeSet) -> None:
        self._client = client
        self._items = items
        self._changes = changes
        self._planned: list[PlannedChange] = []
        self._is_atomic = True

    @classmethod
    async def make(
        cls, client: Transport, items: Sequence[ImportedJob], gone: Iterable[Stale] = ()
    ) -> Self:
        saves = [change for item in items if (change := await _change(client, item))]
        deletions = [Change(job.name, None, job.version) for job in gone]
        rejected = [it.wanted_name for it in items if it.refusal]
        plan = cls(client, items, ChangeSet(saves + deletions, rejected))
        await plan._check()
        plan._record_refusals()
        return plan

    @property
    def refused(self) -> Mapping[str, Refusal]:
        return self._changes.refused

    async def apply(self, *, deletes: bool = False) -> int:
        """Apply the accepted changes, and return the exit code for the items."""
        planned = [it for it in self._planned if deletes or it.change != "delete"]
        saving = Saving(self._client, self._files(), planned)
        await saving.run(is_atomic=self._is_atomic)
        for error in saving.errors:
            is_total = self._is_atomic and not saving.done
            message = nothing_imported(error.message) if is_total else error.message
            name = self._changes.accepted[composed(error.job)].name
            self._changes.refused[name] = Refusal(message, error.status)
        self._record_refusals()
        attempted = self.refused if deletes else {it.spec.name for it in self._items if it.spec}
        if any(
            it.status == Forbidden.status and name in attempted for name, it in self.refused.items()
        ):
            return Forbidden.exit_code
        return exit_code(self._items)

    async def _check(self) -> None:
        changes = self._changes
        while changes.accepted:
            files = self._files()
            body = replace(files.desired(), delete=changes.deletions)
            request = PlanRequest(body=body, brief=True)
            plan, self._is_atomic = await plan_to_apply(self._client, files, request)
            if not changes.leave_out(plan.errors):
                # The definitions are based on the versions that were listed before this plan.
                self._planned = [
                    replace(it, version=changes.accepted[composed(it.job)].version)
                    for it in plan.items
                ]
                for it in plan.items:
                    note_warnings(pause_warnings(it.warnings), it.job)
                    note_warnings(filter(is_import_warning, it.warnings), it.job)
                for text in plan.notes:
                    note(f"note: {fmt.printable(text)}")
                return

    def _files(self) -> JobFiles:
        specs = (it.spec for it in self._changes.accepted.values() if it.spec)
        return JobFiles([Definition(spec, "", "", Lines(0)) for spec in specs])

    def _record_refusals(self) -> None:
        for item in self._items:
            if item.spec and (refusal := self.refused.get(item.spec.name)):
                item.refusal = refusal.message


def exit_code(items: Iterable[ImportedJob]) -> int:
    return 1 if any(item.refusal or item.cannot_run for item in items) else 0


async def _change(client: Transport, item: ImportedJob) -> Change | None:
    """Return the item's change. A kept script is fetched, because the item has only its digest."""
    spec = item.spec
    if spec is None or item.change not in {"create", "update"}:
        return None
    if "script" in item.kept:
        spec = replace(spec, script=(await get_job(client, spec.name)).value.script)
    return Change(spec.name, spec, item.version or 0)
