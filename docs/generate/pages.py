"""All generated pages, and their files."""

from pathlib import Path
from typing import Final

from docs.generate import (
    api,
    cli,
    events,
    gates,
    job_fields,
    metrics,
    permissions,
    settings,
    states,
)
from docs.generate.markdown import DOCS

REFERENCE: Final = DOCS / "reference"
LAST_LINE: Final = "*This page is generated from the source code by `docs/make_reference.py`.*\n"


def generated_pages() -> dict[Path, str]:
    """Return the text that each generated file must have."""
    blocks = {
        "job-fields.md": job_fields.page(),
        "settings.md": settings.page(),
        "states.md": states.page(),
        "events.md": events.page(),
        "metrics.md": metrics.page(),
        "permissions.md": permissions.page(),
        "gates.md": gates.page(),
        **cli.pages(),
        **api.pages(),
    }
    return {
        REFERENCE / name: "\n\n".join([*(it.strip() for it in page if it), LAST_LINE])
        for name, page in blocks.items()
    }


def existing_pages() -> dict[Path, str]:
    """Return the text of each file that says it is generated."""
    texts = {path: path.read_text(encoding="utf-8") for path in REFERENCE.rglob("*.md")}
    return {path: text for path, text in texts.items() if LAST_LINE in text}


def write_pages() -> None:
    """Write the pages, and delete those that are no longer generated."""
    pages = generated_pages()
    for path in existing_pages().keys() - pages.keys():
        path.unlink()
    for path, text in pages.items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, encoding="utf-8")
