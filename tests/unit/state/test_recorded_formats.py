"""No release's journals, snapshots and commands become unreadable, and it can read what this one writes."""

import json
import lzma
import re
from collections import Counter
from collections.abc import Iterator

import pytest

from croncord.domain.feature_level import LEVEL, Rule
from croncord.domain.jobs.result import RunEntry
from tests.recording.formats_of_release import NO_DEFAULT, Format, formats
from tests.support.releases import Release, releases

pytestmark = pytest.mark.heavy

ADVICE = """
Nodes of {release} share a journal with this release while a cluster is upgraded, and their data are opened
by it for ever. What came after level {level} needs a mark (`since(N)` at a field or value, `needs_level = N` in a
command) and a default. How, with examples, is in docs/internals/recipes.md, "Changing the replicated state".
"""


CHOICE = re.compile(r"one of: ([^,()]*)")
"""The values of a field that takes only some, alone or as one of several types."""
NOT_MARKED = {"RaiseLevel"}
"""Proposed only when every node knows it: it is what makes the marks count."""


def faults(then: Format, now: Format, level: int) -> Iterator[str]:
    """Yield what a cluster at that level would stumble over."""
    for path, (kind, default, *_) in then.items():
        if path not in now:
            yield f"{path} is gone, and journals hold it"
            continue
        kind_now, default_now, _, marked = now[path]
        yield from _changed(path, kind, kind_now, [it for it in marked if marked[it] > level])
        if _filled(default_now) != _filled(default):
            yield f"{path} is {default_now!r} when it is left out, and was {default!r}"
    for path, (_, default, *_) in now.items():
        parent = path.rpartition(".")[0]
        if (
            path in then
            or path in NOT_MARKED
            or (parent and parent not in then and parent != "state")
        ):
            continue  # it came with what is around it
        if _needed(now, path) <= level and parent != "state":  # an empty table is not written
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


def _changed(path: str, then: str, now: str, marked: list[str]) -> Iterator[str]:
    if then == now:
        return
    if CHOICE.sub("", then) != CHOICE.sub("", now):
        yield f"{path} was {then} and is {now}"
        return
    for choices in zip(CHOICE.findall(then), CHOICE.findall(now), strict=True):
        before, after = (set(choice.split(" | ")) for choice in choices)
        if gone := before - after:
            yield f"{path} cannot be {', '.join(sorted(gone))} any more, and journals hold it"
        if fresh := after - before - set(marked):
            told = ", ".join(sorted(fresh))
            yield f"{path} can be {told}, which is not marked: older nodes stop at it"


def recorded(release: Release) -> Format:
    return json.loads(lzma.decompress((release.data / "formats.json.xz").read_bytes()))


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_what_is_committed_keeps_the_form_that_a_release_knows(release):
    found = [*faults(recorded(release), formats(), release.level)]
    more = f"\n… and {len(found) - 10} more" if len(found) > 10 else ""
    advice = ADVICE.format(release=release.name, level=release.level)
    assert not found, "\n" + "\n".join(found[:10]) + more + "\n" + advice


@pytest.mark.parametrize(
    "release",
    [it for it in releases()[1:] if not Rule.SORTED_DIGEST.applies_at(it.level)],
    ids=lambda release: release.name,
)
def test_no_stored_struct_grows_past_15_fields(release):
    """msgspec then writes a longer map header, so equal values get another state digest.

    The first release is exempt, because its digests are never compared.
    """
    then, now = (
        Counter(path.rpartition(".")[0] for path in paths if path.startswith("state."))
        for paths in (recorded(release), formats())
    )
    assert then["state.jobs"]
    grown = [path for path in then if path != "state" and then[path] <= 15 < now[path]]
    assert not grown, "put the new fields into a nested struct or a new table"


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
        "Put": ["command", NO_DEFAULT, 1, []],
        "Put.name": ["str", NO_DEFAULT, 1, []],
        "Put.kind": ["one of: a | b", "a", 1, []],
        "Put.why": ["union(none, one of: a | b)", None, 1, []],
        "state.jobs": ["dict(str, fields)", NO_DEFAULT, 1, []],
    }

    def told(**changes) -> list[str]:
        changed = {path.replace("__", "."): kind for path, kind in changes.items()}
        now = {path: kind for path, kind in {**then, **changed}.items() if kind is not None}
        return [fault.partition(",")[0] for fault in faults(then, now, 1)]

    assert told() == []
    assert told(Put=None, Put__name=None, Put__kind=None, Put__why=None)[0] == "Put is gone"
    assert told(Put__name=["int", NO_DEFAULT, 1, []]) == ["Put.name was str and is int"]
    assert told(Put__kind=["one of: a | b", "b", 1, []]) == ["Put.kind is 'b' when it is left out"]
    assert told(Put__kind=["one of: a", "a", 1, []]) == ["Put.kind cannot be b any more"]
    assert told(Put__kind=["one of: a | b | c", "a", 1, []]) == ["Put.kind can be c"]
    assert told(Put__kind=["one of: a | b | c", "a", 2, {"c": 2}]) == []
    assert told(Put__why=["union(none, one of: a | b | c)", None, 1, []]) == ["Put.why can be c"]
    assert told(Put__why=["union(none, one of: a | b | c)", None, 2, {"c": 2}]) == []
    assert told(Put__new=["str", "", 1, []])[0].startswith("Put.new is new and not marked")
    assert told(Put__new=["str", NO_DEFAULT, 2, []])[0].startswith("Put.new is new and has no")
    assert told(Put__new=["str", "", 2, []]) == []
    assert told(New=["command", NO_DEFAULT, 1, []])[0].startswith("New is new and not marked")
    assert told(New=["command", NO_DEFAULT, 2, []], New__x=["str", NO_DEFAULT, 1, []]) == []
    table = {
        "state__views": ["dict(str, fields)", {}, 1, []],
        "state__views__x": ["str", "", 1, []],
    }
    assert told(**table) == []
    assert told(state__jobs__x=["str", "", 1, []])[0].startswith("state.jobs.x is new and not")
