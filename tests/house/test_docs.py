"""The documents say what is so: pages that are made are current, links lead somewhere, tests exist."""

import pkgutil
import re
import shlex
from functools import cache
from pathlib import Path

import pytest

from croncord.text.manual import anchor_of
from croncord.web.manual.sources import INDEX, Source, Sources
from tests import ROOT
from tests.house.test_replicated_state import LINE
from tests.support.command_lines import commands_in, is_refused
from tests.support.manual import blocks, code_in

DOCS = ROOT / "docs"
PAGES = [
    *(ROOT / name for name in ("README.md", "CONTRIBUTING.md", "SECURITY.md")),
    *sorted(DOCS.rglob("*.md")),
    ROOT / "deploy" / "ansible" / "README.md",
]
DESIGNS = sorted((ROOT / "croncord").rglob("DESIGN.md"))
MANUAL = [it for it in PAGES if it.is_relative_to(DOCS) and it.parent.name != "internals"]
GUIDES = [it for it in MANUAL if it.parent != DOCS and "reference" not in it.parts[-3:-1]]
LINK = re.compile(r"\[([^\]\n]*)\]\(([^)\s]+)\)")
ROWS = [
    line
    for line in (DOCS / "internals/guarantees.md").read_text().splitlines()
    if line.startswith("| ") and not line.startswith("| Situation")
]


def shown_commands(page):
    """Return the words of each `croncord …` in a page's code."""
    text = page.read_text().replace("\\\n", " ")
    prose = re.sub(r"^ *```.*?^ *```$", "", text, flags=re.DOTALL | re.MULTILINE)
    lines = [line for block in code_in(text) for line in block.splitlines()]
    lines += [" ".join(code.split()) for code in re.findall(r"`([^`]+)`", prose)]
    return [words for line in lines for words in commands_in(line)]


def name_of(page):
    return str(page.relative_to(ROOT))


@cache
def anchors(page):
    text = re.sub(r"^ *```.*?^ *```$", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)
    return {anchor_of(it) for it in re.findall(r"^#+ (.+)$", text, re.MULTILINE)}


def exists(page, anchor):
    return page.exists() and (not anchor or anchor in anchors(page))


@pytest.mark.parametrize("page", [*PAGES, *DESIGNS, ROOT / "CHANGELOG.md"], ids=name_of)
def test_every_link_leads_somewhere(page):
    broken = []
    for _, target in LINK.findall(page.read_text()):
        if target.startswith(("http://", "https://")):
            continue
        path, _, anchor = target.partition("#")
        found = (page.parent / path).resolve() if path else page
        if not exists(found, anchor):
            broken.append(target)
    assert broken == []


@pytest.mark.parametrize("page", MANUAL, ids=name_of)
def test_the_manual_links_only_to_files_that_nodes_serve(page):
    sources, source = Sources(ROOT), Source(name_of(page), "")
    paths = {target.partition("#")[0] for _, target in LINK.findall(page.read_text())}
    assert [
        it for it in paths - {""} if "://" not in it and sources.linked(source, it) is None
    ] == []


def test_the_navigation_leads_to_every_page():
    sources = Sources(ROOT)
    listed = {entry.name for entry in sources.navigation}
    assert [it for it in sources.navigation if it.label != sources.pages[it.name].title] == []
    assert [it for it in sources.pages if it and not listed & {it, it.rpartition("/")[0]}] == []


@pytest.mark.parametrize("page", GUIDES, ids=name_of)
def test_a_guide_is_short_begins_with_an_example_and_has_no_history(page):
    text = page.read_text()
    assert len(text.split()) <= 1100
    assert len(re.split(r"```|!\[", text)[0].split()) <= 110
    assert re.findall(r"feature level|\btest_\w+|<a id", text) == []


def test_the_manual_begins_with_ten_short_tasks_that_lead_to_each_other():
    sources = Sources(ROOT)
    tasks = [it.name for it in sources.navigation[:10]]
    assert sorted(tasks) == sorted(it for it in sources.pages if it.startswith("start/"))
    pages = [sources.pages[it] for it in tasks]
    assert sum(len(it.text.split()) for it in pages) <= 5500
    assert [it.path for it in pages if "```text" not in it.text] == [], "show the output"
    following = [sources.linked(it, LINK.findall(it.text)[-1][1]) for it in pages]
    assert following == [*tasks[1:], INDEX]


@pytest.mark.parametrize("page", DESIGNS, ids=name_of)
def test_a_design_page_is_short(page):
    words = len(page.read_text().split())
    assert words <= 2500, "move details to a docstring or to docs/internals"


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.split("|")[1].strip()[:60])
def test_what_happens_is_proven_by_a_test(row):
    assert any(name.startswith("test_") for name, _ in LINK.findall(row))


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_tests_that_are_linked_to_exist(page):
    missing = []
    for name, target in LINK.findall(page.read_text()):
        if name.startswith("test_"):
            path = (page.parent / target).resolve()
            source = path.read_text() if path.is_relative_to(ROOT / "tests") else ""
            if not re.search(rf"^(?:async )?def {name}\(", source, re.MULTILINE):
                missing.append(name)
    assert missing == []


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_tests_and_sources_that_are_named_exist(page):
    named = re.findall(
        r"`((?:tests|croncord|deploy|benchmarks|docs)/[\w./-]+\w)`", page.read_text()
    )
    assert [path for path in named if not (ROOT / path).exists()] == []


@pytest.mark.parametrize(
    "page",
    [*(DOCS / f"internals/{it}.md" for it in ("architecture", "tour", "formats")), *DESIGNS],
    ids=name_of,
)
def test_modules_that_are_named_exist(page):
    tops = [ROOT / it for it in ("croncord", "tests", "benchmarks", "deploy")]
    modules = [str(path) for top in tops for path in top.rglob("*.py")] + [str(ROOT / "setup.py")]
    named = set(re.findall(r"`([\w/]+\.py)`", page.read_text()))
    assert {name for name in named if not any(m.endswith(f"/{name}") for m in modules)} == set()


def test_the_map_lists_replicated_code_exactly_in_its_column():
    text = (DOCS / "internals/architecture.md").read_text()
    rows = re.findall(
        r"^\| [^`|]+ \| (`.+?|none) \| (`.+) \|$", text.partition("### Subjects")[2], re.MULTILINE
    )
    assert len(rows) > 20
    for replicated_cell, other_cells in rows:
        for cell, expected in ((replicated_cell, True), (other_cells, False)):
            for name in re.findall(r"`(.+?)`", cell):
                path = ROOT / "croncord" / name
                files = sorted(path.rglob("*.py")) if path.is_dir() else [path]
                assert any(it.read_text().startswith(LINE) for it in files) == expected, name


def test_each_function_of_the_tour_is_in_its_file():
    text = (DOCS / "internals/tour.md").read_text()
    steps = re.findall(r"`([\w.]+)`\sin\s+`([\w/]+)\.py`", text)
    assert len(steps) > 20
    for function, file in steps:
        assert callable(pkgutil.resolve_name(f"croncord.{file.replace('/', '.')}:{function}"))


# The CLI reference has usage lines. tests/unit/cli/test_arguments.py tries its examples.
@pytest.mark.parametrize(
    "page", [it for it in PAGES if it.parent != DOCS / "reference/cli"], ids=name_of
)
def test_every_command_that_is_shown_can_be_typed(page, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)  # the reader has the files
    refused = [shlex.join(words) for words in shown_commands(page) if is_refused(words)]
    assert refused == []


def test_the_commands_that_tests_on_real_hosts_read_are_in_the_manual():
    """Those tests run rarely, so they would notice a moved section late."""
    sources = (it.read_text() for it in (ROOT / "tests").rglob("*.py"))
    read = {it for text in sources for it in re.findall(r'\bblocks\("(\S+\.md)", "(.+?)"\)', text)}
    assert read
    assert [it for it in sorted(read) if not blocks(*it)] == []
