"""Who opens a file of the replicated state reads at its top where it says how to change it."""

from test_structure import MODULES, ROOT, imports

LINE = "# Replicated state: CONTRIBUTING.md says how to change it.\n"
HARMLESS = {"croncord", "croncord.raft", "croncord.errors"}
"""Used there, and nothing in them is agreed on or computed."""
AUDIT = {
    "croncord.domain.audit.entry",
    "croncord.state.audit",
    "croncord.state.audit_chain",
    "croncord.state.audit_values",
}
"""They run after each command, and move the head of the audit log's hash chain."""


def replicated() -> set[str]:
    """Return every module that has a part in applying a command."""
    found, open_ = set(), {"croncord.state.apply"}
    while open_:
        module = open_.pop()
        found.add(module)
        open_ |= {target for target, _ in imports(module) if target in MODULES} - found
    return (found | AUDIT) - HARMLESS


def test_each_file_of_the_replicated_state_says_how_to_change_it():
    found = {name for name, path in MODULES.items() if path.read_text().startswith(LINE)}
    assert found == replicated(), f"its first line is to be: {LINE}"
    assert LINE in (ROOT / "CONTRIBUTING.md").read_text()
