"""What any release has stored stays readable, and the previous release reads what this one writes."""

import json
import lzma
import re
from collections.abc import Iterator

import pytest

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.jobs.result import RunEntry
from tests.recording.formats_of_release import NO_DEFAULT, Format, formats
from tests.support.releases import Release, releases

pytestmark = pytest.mark.heavy

ADVICE = """
This release must read what {release} has stored, so a new field needs a default. The previous release shares a
Raft log with it, so what is new also needs a mark (`since(N)` at a field or value, `needs_level = N` in a
command). How, with examples, is in docs/internals/recipes.md, "Changing the replicated state".
"""


CHOICE = re.compile(r"one of: ([^,()]*)")
"""The values of a field that takes only some, alone or as one of several types."""
EMPTIED = ("state.acknowledgments.",)
"""Tables that the conversion empties, so that no state at a supported level has them."""


def faults(then: Format, now: Format, level: int | None) -> Iterator[str]:
    """Yield the incompatible changes. Without a level, only stored data must stay readable."""
    for path, (kind, default, *_) in then.items():
        if f"{path}.".startswith(EMPTIED):
            continue
        if path not in now:
            yield f"{path} is gone, and journals hold it"
            continue
        kind_now, default_now, _, marked = now[path]
        allowed = None if level is None else [it for it in marked if marked[it] > level]
        yield from _changed(path, kind, kind_now, allowed)
        if _filled(default_now) != _filled(default):
            yield f"{path} is {default_now!r} when it is left out, and was {default!r}"
    for path, (_, default, *_) in now.items():
        parent = path.rpartition(".")[0]
        if path in then or (parent and parent not in then and parent != "state"):
            continue  # it came with what is around it
        is_unmarked = level is not None and _needed(now, path) <= level
        if is_unmarked and parent != "state":  # an empty table is not written
            yield f"{path} is new and not marked: older nodes stop when they read it"
        elif parent and default == NO_DEFAULT:
            yield f"{path} is new and has no default: what was written before it cannot be read"


def _filled(default: object) -> object:
    """Return a struct's default without its empty tables, which are never written."""
    if not isinstance(default, dict):
        return default
    return {name: _filled(value) for name, value in default.items() if value != {}}


def _needed(now: Format, path: str) -> int:
    return now[path][2]


def _changed(path: str, then: str, now: str, marked: list[str] | None) -> Iterator[str]:
    if then == now:
        return
    if CHOICE.sub("", then) != CHOICE.sub("", now):
        yield f"{path} was {then} and is {now}"
        return
    for choices in zip(CHOICE.findall(then), CHOICE.findall(now), strict=True):
        before, after = (set(choice.split(" | ")) for choice in choices)
        if gone := before - after:
            yield f"{path} cannot be {', '.join(sorted(gone))} any more, and journals hold it"
        if marked is not None and (fresh := after - before - set(marked)):
            told = ", ".join(sorted(fresh))
            yield f"{path} can be {told}, which is not marked: older nodes stop at it"


def recorded(release: Release) -> Format:
    return json.loads(lzma.decompress((release.data / "formats.json.xz").read_bytes()))


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_what_is_committed_keeps_the_form_that_a_release_knows(release):
    """Run history, audit logs, backups and converted states hold the values of every release."""
    level = release.level if release.level >= OLDEST_LEVEL else None
    found = [*faults(recorded(release), formats(), level)]
    more = f"\n… and {len(found) - 10} more" if len(found) > 10 else ""
    advice = ADVICE.format(release=release.name)
    assert not found, "\n" + "\n".join(found[:10]) + more + "\n" + advice


def test_struct_that_is_stored_as_an_array_keeps_its_fields():
    """An array has no field names and omits no defaults, so its layout is its stored format."""
    assert " ".join(RunEntry.__struct_fields__) == (
        "id flow lane state target shard_count nominal_time decided_at generation is_rerun fence "
        "finished_at exit_code node_left reason"
    )


def test_nothing_is_marked_with_a_level_that_no_release_will_reach():
    above = {path: needed for path, (_, _, needed, _) in formats().items() if needed > LEVEL}
    assert not above, f"raise LEVEL in croncord/domain/feature_level.py, or write {LEVEL}: {above}"


def test_every_careless_change_is_found():
    then = {
        "Put": ["command", NO_DEFAULT, 0, []],
        "Put.name": ["str", NO_DEFAULT, 0, []],
        "Put.kind": ["one of: a | b", "a", 0, []],
        "Put.why": ["union(none, one of: a | b)", None, 0, []],
        "state.jobs": ["dict(str, fields)", NO_DEFAULT, 0, []],
    }

    def told(level=7, **changes) -> list[str]:
        changed = {path.replace("__", "."): kind for path, kind in changes.items()}
        now = {path: kind for path, kind in {**then, **changed}.items() if kind is not None}
        return [fault.partition(",")[0] for fault in faults(then, now, level)]

    assert told() == []
    assert told(Put=None, Put__name=None, Put__kind=None, Put__why=None)[0] == "Put is gone"
    assert told(Put__name=["int", NO_DEFAULT, 0, []]) == ["Put.name was str and is int"]
    assert told(Put__kind=["one of: a | b", "b", 0, []]) == ["Put.kind is 'b' when it is left out"]
    assert told(Put__kind=["one of: a", "a", 0, []]) == ["Put.kind cannot be b any more"]
    assert told(Put__kind=["one of: a | b | c", "a", 0, []]) == ["Put.kind can be c"]
    assert told(Put__kind=["one of: a | b | c", "a", 8, {"c": 8}]) == []
    assert told(Put__why=["union(none, one of: a | b | c)", None, 0, []]) == ["Put.why can be c"]
    assert told(Put__why=["union(none, one of: a | b | c)", None, 8, {"c": 8}]) == []
    assert told(Put__new=["str", "", 0, []])[0].startswith("Put.new is new and not marked")
    assert told(Put__new=["str", NO_DEFAULT, 8, []])[0].startswith("Put.new is new and has no")
    assert told(Put__new=["str", "", 8, []]) == []
    assert told(New=["command", NO_DEFAULT, 0, []])[0].startswith("New is new and not marked")
    assert told(New=["command", NO_DEFAULT, 8, []], New__x=["str", NO_DEFAULT, 0, []]) == []
    table = {
        "state__views": ["dict(str, fields)", {}, 0, []],
        "state__views__x": ["str", "", 0, []],
    }
    assert told(**table) == []
    assert (
        told(None, Put__new=["str", "", 0, []], Put__kind=["one of: a | b | c", "a", 0, []]) == []
    )
    assert told(None, Put__kind=["one of: a", "a", 0, []]) == ["Put.kind cannot be b any more"]
    assert told(None, Put__new=["str", NO_DEFAULT, 0, []])[0].startswith(
        "Put.new is new and has no"
    )
    assert told(state__jobs__x=["str", "", 0, []])[0].startswith("state.jobs.x is new and not")
