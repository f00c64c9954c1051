"""The boundary of the replicated state, and the use of feature levels."""

import re

from croncord.domain.feature_level import FIRST_RELEASES, LEVEL, OLDEST_LEVEL, Rule
from croncord.state.commands import COMMAND_TYPES
from tests.house.test_structure import (
    MODULES,
    PACKAGE,
    ROOT,
    SYSTEM_ACCESS,
    forbid_imports,
    imports,
    is_in,
)

LINE = "# Replicated state: CONTRIBUTING.md says how to change it.\n"
HARMLESS = {"croncord", "croncord.raft", "croncord.state", "croncord.errors"}
"""Used there, and nothing in them is agreed on or computed."""
NODE_LOCAL = (
    *SYSTEM_ACCESS,
    "croncord.schedule",
    "zoneinfo",
    "tzdata",
    "dateutil",
    "croniter",
    "oncalendar",
    "locale",
    "unicodedata",
)
"""Their results depend on the host or on the versions that are installed on it."""
_LEVEL = r"(?:\b|_)(?:level|LEVEL|agreed)(?:\([\w., ]*\))?"
_COMPARED = r" (?:[<>]=?|[=!]=|(?:not )?in) "
BARE_COMPARISON = re.compile(rf"{_LEVEL}{_COMPARED}[(\[{{]?\d|\b\d+{_COMPARED}[\w.]*{_LEVEL}(?!\w)")
MARK = re.compile(r"\b(?:since\(\s*|needs_level(?:: [\w\[\]]+)? = )(\d+)")
LEVEL_CONSTANTS = {"LEVEL", "OLDEST_LEVEL", "UNMARKED", "_AUTONOMOUS_LEVEL"}
"""The supported range, and the values with which stored logs and nodes are read. None is a rule."""
NUMBER_CONSTANT = re.compile(
    r"^ *(_?[A-Z][A-Z\d_]*)(?:: [\w\[\]]+)? = \d+(?: +#.*)?$", re.MULTILINE
)


def replicated() -> set[str]:
    """Return every module that has a part in applying a command."""
    found, open_ = set(), {"croncord.state.apply", "croncord.state.commands"}
    open_ |= {kind.__module__ for kind in COMMAND_TYPES}
    while open_:
        module = open_.pop()
        found.add(module)
        open_ |= {target for target, _ in imports(module) if target in MODULES} - found
    return found - HARMLESS


def test_each_file_of_the_replicated_state_says_how_to_change_it():
    found = {name for name, path in MODULES.items() if path.read_text().startswith(LINE)}
    assert found == replicated(), f"its first line is to be: {LINE}"
    assert LINE in (ROOT / "CONTRIBUTING.md").read_text()


def test_replicated_modules_import_nothing_that_differs_between_nodes():
    inside = replicated()
    forbid_imports(lambda module, target: module in inside and is_in(target, *NODE_LOCAL))


def test_no_feature_level_is_compared_with_a_number():
    found = [
        f"{path.relative_to(ROOT)}: {line.strip()}"
        for path in (*MODULES.values(), *PACKAGE.rglob("*.html"))
        for line in path.read_text().splitlines()
        if BARE_COMPARISON.search(line)
    ]
    assert found == [], "add a Rule in croncord/domain/feature_level.py, and use state.has(Rule.X)"


def comparisons_with_constants(source: str) -> list[str]:
    """Return the lines that compare a feature level with a name for a number."""
    constants = set(NUMBER_CONSTANT.findall(source)) - LEVEL_CONSTANTS

    def as_number(name: re.Match[str]) -> str:
        return "0" if name[1] in constants else name[0]

    return [
        line.strip()
        for line in source.splitlines()
        if re.search("level|LEVEL|agreed", line)
        and BARE_COMPARISON.search(re.sub(r"\b(?:\w+\.)*(\w+)", as_number, line))
    ]


def test_no_feature_level_is_compared_with_a_constant():
    source = "".join(path.read_text() for path in MODULES.values())
    assert comparisons_with_constants(source) == [], "replace the constant with a Rule"


def test_comparisons_with_a_constant_are_recognized():
    constants = "_SINCE: Final = 6\nNEW_LEVEL = 6\nLEVEL: Final = 7\n"
    hidden = ["machine.level >= _SINCE", "NEW_LEVEL > state.level", "level < other.NEW_LEVEL"]
    assert comparisons_with_constants(constants + "\n".join(hidden)) == hidden
    assert comparisons_with_constants(constants + "state.level > LEVEL") == []


def test_comparisons_with_a_number_are_recognized():
    bare = ("state.level >= 4", "4 > it.level", "next_level(state) < 2", "level.agreed in (1, 2)")
    assert all(map(BARE_COMPARISON.search, bare))
    assert not BARE_COMPARISON.search("state.level < AddNote.needs_level")


def test_each_rule_is_used_and_has_a_supported_feature_level():
    source = "".join(path.read_text() for path in MODULES.values())
    assert set(Rule.__members__) <= set(re.findall(r"\bRule\.(\w+)", source))
    assert all(OLDEST_LEVEL < rule.level <= LEVEL for rule in Rule)
    assert [*FIRST_RELEASES] == [*range(OLDEST_LEVEL, LEVEL + 1)]


def test_no_mark_names_a_level_that_every_cluster_has():
    found = [
        f"{path.relative_to(ROOT)}: {mark[0]}"
        for path in MODULES.values()
        for mark in MARK.finditer(path.read_text())
        if int(mark[1]) <= OLDEST_LEVEL
    ]
    assert found == [], f"remove the mark, or write {LEVEL} for something new"


def test_marks_are_recognized():
    source = 'since(7), since(\n8, "a"), needs_level = 6, needs_level: int = 5, failed_since(1)'
    assert MARK.findall(source) == ["7", "8", "6", "5"]
