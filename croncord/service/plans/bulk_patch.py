"""The definition that a bulk edit gives to each of its jobs."""

from collections.abc import Iterator, Sequence

import msgspec

from croncord.domain.jobs.container_rules import image_error
from croncord.domain.jobs.input_fields import merge_job_patch
from croncord.domain.jobs.validation import READ_ONLY
from croncord.domain.model import JobSpec
from croncord.domain.notifications.inherited import CHANNELS, changed_list
from croncord.errors import FieldError, Invalid, ScheduleError, TooLarge
from croncord.operations import Json
from croncord.operations import bulk_edit as ops
from croncord.operations.job_plans import BODY_BYTES_MAX
from croncord.schedule import zone_info
from croncord.service.jobs.views import spec_json


def check_request(body: ops.BulkEditBody) -> None:
    """Raise Invalid or TooLarge for the errors that do not depend on a job."""
    errors = [FieldError(f"changes.{it.field}", it.message) for it in change_errors(body.changes)]
    patched = {*(body.patch or ()), *(name for it in body.jobs for name in it.patch or ())}
    errors += [FieldError(f"patch.{name}", "is read-only") for name in sorted(patched & READ_ONLY)]
    for name in sorted(patched & {"name", "renamed_from"}):
        errors.append(FieldError(f"patch.{name}", "a bulk edit cannot rename jobs; use jobs:apply"))
    if errors:
        raise Invalid(errors)
    # Each job gets its own copy, so a small request could otherwise fill the node's memory.
    if len(msgspec.json.encode(body.patch)) * len(body.jobs) > BODY_BYTES_MAX:
        raise TooLarge(
            f"the patch for {len(body.jobs):,} jobs is larger than {BODY_BYTES_MAX // 2**20} MiB "
            "in total",
            hint="Edit fewer jobs at a time.",
        )


def change_errors(changes: ops.BulkChanges) -> Iterator[FieldError]:
    if changes.timezone is not None:
        try:
            zone_info(changes.timezone)
        except ScheduleError as error:
            yield from error.errors
    if changes.image is not None and (message := image_error(changes.image)):
        yield FieldError("image", message)
    for field, added, removed in (
        ("remove_tags", changes.add_tags, changes.remove_tags),
        ("remove_calendars", changes.add_calendars, changes.remove_calendars),
        ("remove_channels", changes.add_channels, changes.remove_channels),
    ):
        for name in sorted({*added} & {*removed}):
            yield FieldError(field, f"{name!r} is both added and removed; choose one")


def edited_fields(
    spec: JobSpec, inherited_channels: Sequence[str], body: ops.BulkEditBody, target: ops.BulkTarget
) -> Json:
    """Return the job's new definition. It has `paused` only if a patch has. Raises Invalid."""
    fields = spec_json(spec)
    del fields["paused"]
    changed = _as_patch(body.changes, spec, inherited_channels)
    for patch in (changed, body.patch or {}, target.patch or {}):
        fields = merge_job_patch(fields, patch)
        if "paused" in patch:
            fields.setdefault("paused", False)  # null resets it
    return fields


def _as_patch(changes: ops.BulkChanges, spec: JobSpec, inherited_channels: Sequence[str]) -> Json:
    patch: Json = {
        "tags": _entries(spec.tags, changes.add_tags, changes.remove_tags),
        "calendars": _entries(spec.calendars, changes.add_calendars, changes.remove_calendars),
    }
    if changes.add_channels or changes.remove_channels:
        channels = changed_list(
            CHANNELS,
            spec.notify.channels,
            inherited_channels,
            (changes.add_channels, changes.remove_channels),
            is_rerouted=patch["tags"] != list(spec.tags),
        )
        patch["notify"] = {"channels": channels}
    if changes.owner is not None:
        patch["owner"] = changes.owner
    if changes.timezone is not None:
        patch["timezone"] = changes.timezone
    if changes.timeout_seconds is not None:
        patch["timeout_seconds"] = changes.timeout_seconds or None
    if changes.retries is not None:
        patch["retries"] = {"count": changes.retries}
    if changes.image is not None and spec.container.image:
        patch["container"] = {"image": changes.image}
    return patch


def _entries(old: tuple[str, ...], added: tuple[str, ...], removed: tuple[str, ...]) -> list[str]:
    new = [it for it in dict.fromkeys(added) if it not in old]
    return [it for it in old if it not in removed] + new
