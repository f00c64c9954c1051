"""The manual's files: which are served, under which name, and in which order."""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

INDEX: Final = ""
"""The name of the first page, whose lists of links are the navigation."""
_OTHER_NAMES: Final = {"docs/README.md": INDEX, "CHANGELOG.md": "changelog"}
_NOT_SERVED: Final = "docs/internals/"
MEDIA_TYPES: Final = {".png": "image/png", ".json": "application/json", ".yml": "text/plain"}
_ENTRY: Final = re.compile(r"^## (.+)|^- \[(.+?)\]\((.+?\.md)\)", re.MULTILINE)


class Source(NamedTuple):
    """A Markdown file."""

    path: str
    """Relative to the checkout, like `docs/start/scripts.md`."""
    text: str

    @property
    def title(self) -> str:
        return self.text.partition("\n")[0].removeprefix("# ").replace("`", "")


class Entry(NamedTuple):
    """A page in the navigation."""

    group: str
    label: str
    name: str


def name_of(path: str) -> str:
    """Return the part of a file's URL that follows `/docs/`."""
    return _OTHER_NAMES.get(path, path.removeprefix("docs/").removesuffix(".md"))


class Sources:
    """The pages, images and example files, by name."""

    def __init__(self, root: Path) -> None:
        found = {str(it.relative_to(root)): it for it in sorted((root / "docs").rglob("*"))}
        found["CHANGELOG.md"] = root / "CHANGELOG.md"
        served = {path: it for path, it in found.items() if not path.startswith(_NOT_SERVED)}
        self.pages = {
            name_of(path): Source(path, it.read_text(encoding="utf-8"))
            for path, it in served.items()
            if it.suffix == ".md"
        }
        self.files = {name_of(path): it for path, it in served.items() if it.suffix in MEDIA_TYPES}
        self.navigation = tuple(self._entries(self.pages[INDEX]))

    def _entries(self, index: Source) -> Iterator[Entry]:
        group = ""
        for heading, label, target in _ENTRY.findall(index.text):
            group = heading or group
            if (name := self.linked(index, target)) is not None:
                yield Entry(group, label, name)

    def linked(self, source: Source, target: str) -> str | None:
        """Return the name of the file that a page links to; None if it is not served."""
        path = posixpath.normpath(posixpath.join(posixpath.dirname(source.path), target))
        name = name_of(path)
        is_page = name in self.pages and self.pages[name].path == path
        return name if is_page or name in self.files else None

    def page_of_file(self, file_name: str) -> str | None:
        """Return the page for a file name, such as `start/scripts.md`."""
        name = name_of(f"docs/{file_name}")
        return name if name in self.pages else None
