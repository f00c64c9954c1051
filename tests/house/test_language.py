"""Text that users read uses standard terms: help, messages, templates, deployment files and guides."""

import ast
import re

import pytest

from croncord.features.web import ENDPOINTS
from croncord.web.api.openapi import describe
from tests import ROOT

REJECTED = {
    r"(is|are|was|were|be|been) told|tells? nobody": "notify, report, log or print",
    r"in hand": "active",
    r"by hand": "manual, manually",
    r"keeps? to": "use (a calendar)",
    r"secret address(es)?": "webhook or ping URL",
    r"somebody|whoever": "the actor: a user, the leader, the node",
    r"ticks?": "scheduled run, scheduled time",
    r"ledger": "run history",
    r"flows?": "workflow",
    r"values? to ask for": "parameter",
    r"files that (a|the) run left": "artifacts",
    r"(go on|retry) from here": "rerun",
    r"missed-run alerts?": "late alert",
    r"cluster heartbeat": "dead man's switch",
    r"time limit": "timeout",
    r"audit trail": "audit log",
    r"for good": "permanently",
    r"anew": "again",
    r"by chance": "random",
    r"slow hours?": "the usual range, without the history of the measurement",
}
# Part of an identifier, path or option is a name, not prose.
PATTERNS = {
    re.compile(rf"(?<![\w./#=-])(?:{p})(?![\w/(=-]|\.\w)", re.IGNORECASE): use
    for p, use in REJECTED.items()
}
ALLOWED = re.compile(
    r"code flow"  # OAuth's own term
    r"|/\{flow\}"  # a released path parameter
    r"|\| tick after \||^tick after$"  # part of a stored run ID
    r"|runs in hand(?=\" below|\|active runs)"  # the Ansible role recognizes older nodes' error
)


def rejected_phrases(text):
    text = ALLOWED.sub("", " ".join(text.split()))
    return [
        f"{text[max(0, found.start() - 30) : found.end() + 30]!r}: write {use}"
        for pattern, use in PATTERNS.items()
        for found in pattern.finditer(text)
    ]


def python_text(source):
    """Return the literals with several words, except docstrings, assertions and older releases' wording."""
    tree = ast.parse(source)
    skipped = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            skipped.add(node.value)
        elif isinstance(node, ast.Assert):
            skipped.update(ast.walk(node))
        elif isinstance(node, ast.keyword) and node.arg == "before":
            skipped.update(ast.walk(node.value))
    return " | ".join(
        node.value
        for node in ast.walk(tree)
        if isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and " " in node.value
        and node not in skipped
    )


def template_text(source):
    """Return a template's text, labels and quoted phrases, without its code."""
    source = re.sub(r"{#.*?#}", "", source, flags=re.DOTALL)
    code = r"{{.*?}}|{%.*?%}"
    quoted = [
        phrase[1:-1]
        for block in re.findall(code, source, re.DOTALL)
        for phrase in re.findall(r"\"[^\"]*\"|'[^']*'", block)
        if re.match(r".[A-Z]", phrase) or " " in phrase
    ]
    html = re.sub(code, " ", source, flags=re.DOTALL)
    labels = re.findall(r'(?:title|placeholder|aria-label|alt)="([^"]*)"', html)
    return " | ".join([re.sub(r"<[^>]*>", " ", html), *labels, *quoted])


def markdown_text(source):
    """Return a page without inline code, link targets and the glossary's list of old names."""
    source = source.partition("\n## Names in the API and source code\n")[0]
    return re.sub(r"`[^`\n]+`|\]\([^)]*\)|<a id=[^>]*>", " ", source)


@pytest.mark.parametrize(
    ("files", "text_of"),
    [
        ("croncord/**/*.py", python_text),
        ("croncord/**/templates/*.html", template_text),
        ("*.md", markdown_text),
        ("docs/**/*.md", markdown_text),
        ("deploy/**/*.md", markdown_text),
        ("deploy/**/*.yml", str),
    ],
)
def test_text_has_no_rejected_phrase(files, text_of):
    texts = {path.relative_to(ROOT): text_of(path.read_text()) for path in ROOT.glob(files)}
    assert texts
    found = [
        f"{path}: {phrase}" for path, text in texts.items() for phrase in rejected_phrases(text)
    ]
    assert not found, "\n".join(found)


def test_api_descriptions_name_no_python_module():
    assert re.findall(r"croncord\.[a-z_]+[\w.]*", str(describe(ENDPOINTS))) == []


@pytest.mark.parametrize(
    ("text", "count"),
    [
        (python_text('add(help="who is told; repeatable")'), 1),
        (python_text('f"run {other} was in hand"'), 1),
        (python_text('"""A tick."""\nrefuse("still active", before="in hand")'), 0),
        (template_text('<a title="Secret addresses">{{ tick("Skip ticks") }}Somebody</a>'), 3),
        (template_text('{% for tick in ticks %}<p class="flow">{# the ledger #}'), 0),
        (markdown_text("Jobs keep\nto it. See `ticks` and [this](a.md#ticks)."), 1),
    ],
)
def test_phrases_are_found_in_prose_and_not_in_code(text, count):
    assert len(rejected_phrases(text)) == count


@pytest.mark.parametrize(
    "term",
    [
        *("webhook", "retries", "artifact", "workflow", "heartbeat", "alert", "SLA", "RBAC", "SSO"),
        *("high availability", "concurrency"),
    ],
)
def test_the_index_has_a_title_with_each_common_term(term):
    titles = re.findall(r"^- \[(.+?)\]", (ROOT / "docs/README.md").read_text(), re.MULTILINE)
    assert any(term.lower() in title.lower() for title in titles)
