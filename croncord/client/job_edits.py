"""Saving of an edited job struct without losing the fields that only a newer release knows."""

from typing import Any

import msgspec

from croncord.client.typed import Reply
from croncord.errors import FieldError, Invalid, VersionChanged
from croncord.operations import Json
from croncord.operations.jobs import JobAnswer


def edited_definition(saved: Reply[JobAnswer], edited: JobAnswer, version: int) -> Json:
    """Return the saved job's JSON with the changes in `edited`. Raises VersionChanged and Invalid."""
    before = saved.value
    if before.version != version:
        raise VersionChanged(
            f"job {before.name!r} is at version {before.version}, not {version}",
            hint="Get the job again and repeat your change.",
        )
    if edited.version == version and edited.paused == (edited.state == "paused"):
        # The caller left `paused` as it was read, and a pause or resume creates no version.
        edited = msgspec.structs.replace(edited, paused=before.paused, state=before.state)
    after = msgspec.to_builtins(edited)
    if before.autonomous:  # an adopted job keeps it unless it is set to false
        after["autonomous"] = edited.autonomous
    container = after.get("container", {})
    replaces_script = container.get("command") or container.get("args")
    after.setdefault("script", "" if replaces_script else before.script)  # a listed job has none
    return _merge_object(saved.json, msgspec.to_builtins(before), after)


def _merge_object(sent: Json, before: Json, after: Json) -> Json:
    """Apply the differences between `before` and `after` to `sent`, from which `before` was read."""
    merged = {name: it for name, it in sent.items() if name in after or name not in before}
    for name, new in after.items():
        if name in before and before[name] == new:
            continue
        match sent.get(name), before.get(name), new:
            case dict(), dict(), dict():
                merged[name] = _merge_object(sent[name], before[name], new)
            case list(), list(), list() | tuple():
                merged[name] = _merge_list(name, sent[name], before[name], list(new))
            case _:
                merged[name] = new
    return merged


def _merge_list(name: str, sent: list[Any], before: list[Any], after: list[Any]) -> list[Any]:
    """Keep unchanged entries as they were sent. A changed entry cannot be matched to its original."""
    unmatched = list(zip(before, sent, strict=True))
    merged = []
    for entry in after:
        index = next((i for i, (known, _) in enumerate(unmatched) if known == entry), None)
        merged.append(entry if index is None else unmatched.pop(index)[1])
    lost = {key for known, it in unmatched if isinstance(it, dict) for key in it.keys() - known}
    if lost and any(entry not in before for entry in after):
        message = f"this change would drop fields that the client does not know: {', '.join(sorted(lost))}"
        raise Invalid(
            [FieldError(name, message)], hint="Upgrade the client to the cluster's release."
        )
    return merged
