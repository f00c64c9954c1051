"""Who opens a file of the replicated state reads at its top where it says how to change it."""

from test_structure import MODULES, ROOT, imports

from croncord.state.commands import COMMAND_TYPES

LINE = "# Replicated state: CONTRIBUTING.md says how to change it.\n"
HARMLESS = {"croncord", "croncord.raft", "croncord.state", "croncord.errors"}
"""Used there, and nothing in them is agreed on or computed."""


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
