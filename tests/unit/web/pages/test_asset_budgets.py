"""The front end stays small: as written, not minified."""

import re
from pathlib import Path

import croncord.web

STATIC = Path(croncord.web.__file__).parent / "static"
KB = 1024


def imported_by(name):
    imports = re.findall(r'^import .* from "\./(.+)";', (STATIC / name).read_text(), re.MULTILINE)
    return {name}.union(*map(imported_by, imports))


def test_assets_stay_within_their_budgets():
    sizes = {path.name: path.stat().st_size for path in STATIC.iterdir()}
    assert sizes.pop("croncord.css") <= 26 * KB
    assert sum(sizes.pop(name) for name in imported_by("main.js")) <= 41 * KB
    # The other files are loaded only by the pages that need them.
    assert max(sizes.values()) <= 10 * KB


def test_nothing_is_minified():
    for path in STATIC.glob("*.[cj]s*"):
        text = path.read_text()
        lines = text.splitlines()
        assert len(lines) <= 600, path.name
        assert max(map(len, lines)) <= 400, path.name
        assert len(text) / len(lines) < 90, path.name
