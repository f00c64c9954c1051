"""The entries of the settings navigation."""

from collections.abc import Callable
from typing import Final, NamedTuple

from croncord.service import Caller


class SettingsLink(NamedTuple):
    """A settings page. The last part of `path` is also its anchor on `/settings`."""

    position: int
    label: str
    path: str
    summary: str
    is_shown_to: Callable[[Caller], bool] = lambda _caller: True
    keywords: str = ""
    """Words besides the label and summary that find the page in the command palette."""


def _is_admin(caller: Caller) -> bool:
    return caller.may("admin")


CORE_SETTINGS: Final = (
    SettingsLink(
        30,
        "Users",
        "/settings/users",
        "Accounts, roles and sessions",
        _is_admin,
        "grants permissions rbac",
    ),
    SettingsLink(
        40, "API tokens", "/settings/tokens", "Access for the CLI, CI and scripts", _is_admin
    ),
)
