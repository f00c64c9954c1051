"""The list of settings pages."""

from collections.abc import Callable
from typing import Final, Literal, NamedTuple

from croncord.service import Caller


class SettingsLink(NamedTuple):
    """A settings page."""

    position: int
    label: str
    path: str
    summary: str
    is_shown_to: Callable[[Caller], bool] = lambda _caller: True
    keywords: str = ""
    """Words besides the label and summary that find the page in the command palette."""
    topic: Literal["Jobs", "Access"] = "Jobs"
    """The heading that it is listed under."""
    anchor: str = ""
    """Its anchor on `/settings`, if that is not the last part of `path`."""


def _is_admin(caller: Caller) -> bool:
    return caller.may("admin")


CORE_SETTINGS: Final = (
    SettingsLink(
        25,
        "Your account",
        "/settings/account",
        "Your password and sessions",
        topic="Access",
        anchor="you",
    ),
    SettingsLink(
        30,
        "Users",
        "/settings/users",
        "Accounts, roles and sessions",
        _is_admin,
        "grants permissions rbac",
        topic="Access",
    ),
    SettingsLink(
        40,
        "API tokens",
        "/settings/tokens",
        "Access for the CLI, CI and scripts",
        lambda caller: caller.may_manage_tokens,
        topic="Access",
    ),
    SettingsLink(
        70, "Retention", "/settings/retention", "How long runs and logs are kept", _is_admin
    ),
    SettingsLink(
        80,
        "Concurrency limits",
        "/settings/label-limits",
        "How many runs at once on nodes with a label",
        _is_admin,
        anchor="limits",
    ),
)
