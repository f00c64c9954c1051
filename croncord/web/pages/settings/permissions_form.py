"""The permissions picker of users and API tokens: one role for everything, or grants. No I/O."""

from collections.abc import Collection, Iterable, Sequence
from itertools import count, takewhile
from typing import Any, Final, NamedTuple

from croncord.domain.auth.credentials import Grant
from croncord.errors import FieldError, Invalid
from croncord.text.parsing import parse_list, quoted
from croncord.web.forms import Form
from croncord.web.pages.settings.forms import text_of
from croncord.web.pages.settings.grant_syntax import grants_from

_SPARE_ROWS: Final = 3


class GrantRow(NamedTuple):
    """The fields of one grant."""

    role: str = "viewer"
    all_jobs: bool = False
    tags: tuple[str, ...] = ()
    run_as: str = ""
    run_on: str = ""

    @property
    def is_filled(self) -> bool:
        has_scope = self.all_jobs or self.tags or self.run_as or self.run_on
        return bool(self.role and has_scope)

    def other_tags(self, checkboxes: Collection[str]) -> str:
        """Return the text for the tags that have no checkbox."""
        return _list_text(tag for tag in self.tags if tag not in checkboxes)

    def fields(self, number: int) -> dict[str, Any]:
        if not (self.all_jobs or self.tags):
            message = f"grant {number} covers no jobs; select a tag or “All jobs”"
            raise Invalid([FieldError("grants", message)])
        grant = {
            "role": self.role,
            "run_as": parse_list(self.run_as),
            "run_on": parse_list(self.run_on),
        }
        return grant if self.all_jobs else grant | {"tags": list(self.tags)}


class PermissionsForm(NamedTuple):
    """The picker's input."""

    has_grants: bool
    role: str
    filled: Sequence[GrantRow]
    text: str = ""
    """More grants, in the format of `grant_syntax`."""

    @classmethod
    def stored(cls, role: str, grants: Sequence[Grant]) -> "PermissionsForm":
        rows = [
            GrantRow(it.role, not it.tags, it.tags, _list_text(it.run_as), _list_text(it.run_on))
            for it in grants
        ]
        return cls(bool(grants), role, rows)

    @classmethod
    def posted(cls, post: Form) -> "PermissionsForm":
        prefixes = takewhile(lambda it: f"{it}.role" in post, (f"grants.{n}" for n in count()))
        rows = [row for prefix in prefixes if (row := _posted_row(post, prefix)).is_filled]
        text = text_of(post, "grants")
        has_grants = post["access"] != "role" if "access" in post else bool(rows or text)
        return cls(has_grants, text_of(post, "role"), rows, text)

    @property
    def rows(self) -> Sequence[GrantRow]:
        """The rows that are visible at first."""
        return self.filled or [GrantRow()]

    @property
    def spare_rows(self) -> list[GrantRow]:
        return [GrantRow()] * _SPARE_ROWS

    def fields(self) -> dict[str, Any]:
        """Return the API fields. Raises Invalid: missing grants never mean access to everything."""
        if not self.has_grants:
            return {"role": self.role}
        grants = [row.fields(number) for number, row in enumerate(self.filled, 1)]
        grants += grants_from(self.text, self.role)
        if not grants:
            message = "select at least one tag, or give access to the whole cluster"
            raise Invalid([FieldError("grants", message)])
        return {"grants": grants}


def _posted_row(post: Form, prefix: str) -> GrantRow:
    checked = map(str, post.getall(f"{prefix}.tags", []))
    typed = parse_list(text_of(post, f"{prefix}.other_tags"))
    return GrantRow(
        role=text_of(post, f"{prefix}.role"),
        all_jobs=f"{prefix}.all_jobs" in post,
        tags=tuple(dict.fromkeys((*checked, *typed))),
        run_as=text_of(post, f"{prefix}.run_as"),
        run_on=text_of(post, f"{prefix}.run_on"),
    )


def _list_text(entries: Iterable[str]) -> str:
    return ", ".join(quoted(entry, ",") for entry in entries)
