"""Where the manual is, and which of its pages explains an error, a run reason or a check.

A member serves `docs/start/scripts.md` at `/docs/start/scripts`. Links are written in that form, in messages
and templates too, so that a test can find and follow them.
"""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from croncord.errors import FieldError

PREFIX: Final = "/docs/"
_ERROR_LINKS: Final = {
    "unauthenticated": "/docs/secure/users#api-tokens",
    "forbidden": "/docs/secure/users#roles",
    "job-managed": "/docs/automate/git-sources",
    "too-large": "/docs/reference/limits",
    "no-leader": "/docs/operate/troubleshooting-nodes#the-cluster-has-no-leader",
    "unreachable": "/docs/operate/troubleshooting-nodes#a-cli-command-fails",
    "store-error": "/docs/operate/recovery",
    "start-blocked": "/docs/operate/troubleshooting-nodes#a-node-does-not-start",
    "duplicate-member": "/docs/operate/troubleshooting-nodes#two-processes-run-under-one-node-name",
}


def source_root() -> Path:
    """Return the folder that contains `docs` and `CHANGELOG.md`: in the package, or the checkout."""
    package = Path(__file__).parents[1]
    return package / "manual" if (package / "manual").is_dir() else package.parent


def anchor_of(heading: str) -> str:
    """Return the anchor of a heading, as git hosts make it, so that links work there too."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def error_link(kind: str, errors: Iterable[FieldError] = ()) -> str:
    """Return the link for a `CronCordError.kind` and its invalid fields; empty if there is none."""
    if any(it.field == "schedule" for it in errors):
        return "/docs/start/schedules#cron-syntax"
    return _ERROR_LINKS.get(kind, "")


def reason_link(reason: str) -> str:
    return f"/docs/reference/states#{reason}"


def check_link(check: str) -> str:
    return f"/docs/reference/doctor#{anchor_of(check)}"


def installed_file(link: str) -> Path:
    """Return the Markdown file of a link, for readers who cannot reach a node."""
    return source_root() / f"{link.partition('#')[0].removeprefix('/')}.md"
