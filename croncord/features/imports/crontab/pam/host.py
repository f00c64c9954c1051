"""Reading of the PAM settings that apply to cron jobs on this host."""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from pathlib import Path
from typing import Final

from croncord.features.imports.crontab import CRONS, Cron, Entry
from croncord.features.imports.crontab.origin import Crontab
from croncord.features.imports.crontab.pam.env import apply_environment_file, apply_rules
from croncord.features.imports.crontab.pam.limits import Limit, UnixUser, limits_of
from croncord.features.imports.crontab.pam.settings import NOT_CONSIDERED, PamSettings
from croncord.features.imports.crontab.pam.stack import Module, modules_of
from croncord.features.imports.crontab.unix_users import find_user
from croncord.text.credentials import is_credential
from croncord.text.os_errors import os_error_text

ROOT = Path("/")
_SERVICE_DIRECTORIES: Final = ("/etc/pam.d", "/usr/lib/pam.d")
_SET_BY_CRON: Final = frozenset({"HOME", "LOGNAME", "SHELL", "USER"})
_STORABLE_NAME: Final = re.compile(r"(?!CRONCORD_)[A-Za-z_][A-Za-z0-9_]{0,127}")
_STORABLE_VALUE: Final = re.compile(r"[^\0\ud800-\udfff]{0,32768}")
_INHERITS_PATH: Final = re.compile(r"""^(ExecStart|EXTRA_OPTS)=(.*[ "'])?-[a-z]*P""", re.MULTILINE)
_CRON_OPTIONS: Final = ("/lib/systemd/system/cron.service", "/etc/default/cron")
_USUAL_OPEN_FILES: Final = 1024
_OPEN_FILES_RANGE: Final = (16, 1_000_000)
_NEED_NO_NOTE: Final = frozenset(
    {
        *("pam_env", "pam_limits", "pam_unix", "pam_access", "pam_loginuid", "pam_permit"),
        *("pam_deny", "pam_succeed_if", "pam_localuser", "pam_usertype", "pam_rootok"),
    }
)
_EPOCH = date(1970, 1, 1)
_DAYS = re.compile(r"\d{1,10}", re.ASCII)
_FIELDS = 9


class HostPam:
    """Looks up the PAM settings of crontab entries, cached per user."""

    def __init__(self, today: date) -> None:
        self._today = today
        self._known: dict[tuple[str, Cron, bool], PamSettings] = {}

    def settings(self, entry: Entry, crontab: Crontab) -> PamSettings:
        if not crontab.cron.pam_services:
            return PamSettings()
        if not crontab.is_installed:
            return PamSettings(notes=(NOT_CONSIDERED,))
        name = entry.user or crontab.user
        key = (name, crontab.cron, crontab.system)
        if key not in self._known:
            self._known[key] = _settings(name, crontab, self._today)
        return self._known[key]


@dataclass
class _Files:
    """Reads configuration files, and collects notes."""

    notes: list[str] = field(default_factory=list)
    is_complete: bool = True

    def read(self, name: str) -> str:
        """Return the text; empty if the file is missing or unreadable. The latter adds a note."""
        try:
            return _text(name)
        except (FileNotFoundError, NotADirectoryError):
            return ""
        except OSError as error:
            self.is_complete = False
            self.notes.append(
                f"cannot read {name}: {os_error_text(error)}; its settings are not imported"
            )
            return ""

    def with_drop_ins(self, topic: str, instead: str | None) -> list[str]:
        """Return the texts of /etc/security/TOPIC.conf and TOPIC.d, or of the file `instead`."""
        if instead:
            return [self.read(instead)]
        more = sorted(it.name for it in _path(f"/etc/security/{topic}.d").glob("[!.]*.conf"))
        names = [f"/etc/security/{topic}.conf", *(f"/etc/security/{topic}.d/{it}" for it in more)]
        return [self.read(name) for name in names]


def _path(name: str) -> Path:
    return ROOT / name.lstrip("/")


def _text(name: str) -> str:
    return _path(name).read_bytes().decode(errors="surrogateescape")


def _service_file(service: str) -> str:
    names = (str(Path(directory, service)) for directory in _SERVICE_DIRECTORIES)
    return next((name for name in names if _path(name).exists()), "")


def _settings(name: str, crontab: Crontab, today: date) -> PamSettings:
    cron = crontab.cron
    files = _Files()
    user = find_user(name)
    service = next(filter(_service_file, cron.pam_services), None)
    if service is None:
        missing = f"/etc/pam.d/{cron.pam_services[0]}"
        return PamSettings(notes=(f"{missing} does not exist, so no PAM settings are imported",))
    if user is None:
        return PamSettings(notes=("no PAM settings are imported for a user that does not exist",))
    is_cronie = cron is CRONS["cronie"]
    modules = list(
        modules_of(service, lambda it: files.read(f) if (f := _service_file(it)) else "")
    )
    is_stack_read = files.is_complete
    if is_cronie and crontab.system and user.uid == 0:
        modules = []  # cronie does not call PAM for root's system crontab entries
    variables = _variables(modules, user, files)
    if is_cronie:  # cronie passes on its own locale, which systemd reads from this file
        apply_environment_file(files.read("/etc/locale.conf"), variables)
    if is_cronie or not any(_INHERITS_PATH.search(files.read(it)) for it in _CRON_OPTIONS):
        variables.pop("PATH", None)
    environment, credentials = _importable(variables, files.notes)
    open_files, nice = _limits(modules, user, files)
    expiry = _expiry(modules, name, today, files.notes) if is_stack_read else None
    files.notes += _module_notes(modules, files)
    return PamSettings(
        environment=environment,
        credentials=credentials,
        open_files=open_files,
        nice=nice,
        is_complete=files.is_complete,
        expiry=expiry,
        notes=tuple(dict.fromkeys(files.notes)),
    )


def _uses(modules: Sequence[Module], name: str, *types: str) -> list[Module]:
    return [it for kind in types for it in modules if (it.name, it.type) == (name, kind)]


def _variables(modules: Sequence[Module], user: UnixUser, files: _Files) -> dict[str, str]:
    variables: dict[str, str] = {}
    items = {"PAM_USER": user.name, "PAM_TTY": "cron", "HOME": user.home, "SHELL": user.shell}
    for module in _uses(modules, "pam_env", "auth", "session"):
        rules = module.options.get("conffile") or "/etc/security/pam_env.conf"
        source = module.options.get("envfile") or "/etc/environment"
        if not _path(rules).exists():  # pam_env then skips its other files too
            files.notes.append(f"{source} is not imported, because pam_env's {rules} is missing")
            continue
        apply_rules(files.read(rules), variables, items)
        if module.options.get("readenv") != "0":
            apply_environment_file(files.read(source), variables)
        if module.options.get("user_readenv", "0") != "0":
            own = module.options.get("user_envfile") or ".pam_environment"
            files.notes.append(f"variables from ~/{own} are not imported")
    return {name: value for name, value in variables.items() if name not in _SET_BY_CRON}


def _importable(
    variables: dict[str, str], notes: list[str]
) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the variables that a job may store, and the names of credentials."""
    environment = {}
    credentials = []
    for name, value in variables.items():
        if not _STORABLE_NAME.fullmatch(name):
            # A malformed line of pam_env.conf can have a value in its first word.
            notes.append(f"{name.partition('=')[0]} is not imported: a job cannot use this name")
        elif not _STORABLE_VALUE.fullmatch(value):
            notes.append(f"{name} is not imported: its value is too long or is not UTF-8 text")
        elif is_credential(name, value):
            credentials.append(name)
        else:
            environment[name] = value
    return environment, tuple(credentials)


def _limits(modules: Sequence[Module], user: UnixUser, files: _Files) -> tuple[int | None, int]:
    """Return the job's `limits.open_files` and `nice`, and note all other limits."""
    limits: dict[str, Limit] = {}
    is_debian = _path("/etc/debian_version").exists()
    for module in _uses(modules, "pam_limits", "session"):
        texts = files.with_drop_ins("limits", module.options.get("conf"))
        limits |= limits_of(user, texts, exempts_root=is_debian)
    nice = int(max(-20, min(19, limits.pop("priority", {}).get("soft", 0))))
    open_files = _open_files(limits.pop("nofile", {}), files.notes)
    if limits:
        lost = ", ".join(_limit_text(item, limit) for item, limit in sorted(limits.items()))
        files.notes.append(f"limits that have no equivalent job setting are not imported: {lost}")
    return open_files, nice


def _open_files(limit: Limit, notes: list[str]) -> int | None:
    """Return the soft limit. A job has a single limit, which its programs cannot raise.

    The node's own hard limit caps it. A soft limit of 1024 with a higher hard limit is left to the
    node's defaults.
    """
    if not limit:
        return None
    hard = limit.get("hard", math.inf)
    soft = min(limit.get("soft", _USUAL_OPEN_FILES), hard)
    if soft == _USUAL_OPEN_FILES < hard:
        notes.append(
            f"{_limit_text('nofile', limit)} is not imported: runs use the node's limits, "
            f"which usually start at {_USUAL_OPEN_FILES} and which programs can raise"
        )
        return None
    lowest, highest = _OPEN_FILES_RANGE
    value = int(max(lowest, min(highest, soft)))
    if value != hard:
        notes.append(
            f"{_limit_text('nofile', limit)} becomes both the soft and the hard limit {value}"
        )
    return value


def _limit_text(item: str, limit: Limit) -> str:
    words = {bound: "unlimited" if it == math.inf else str(it) for bound, it in limit.items()}
    if item == "chroot":
        return item
    if words.get("soft") == words.get("hard"):
        return f"{item} {words['soft']}"
    return f"{item} ({', '.join(f'{it} {words[it]}' for it in ('soft', 'hard') if it in words)})"


def _expiry(modules: Sequence[Module], name: str, today: date, notes: list[str]) -> str | None:
    checks = _uses(modules, "pam_unix", "account")
    if not checks:
        return ""
    try:
        shadow = _text("/etc/shadow")
    except OSError as error:
        notes.append(
            f"cannot read /etc/shadow: {os_error_text(error)}; jobs of expired accounts are not "
            "paused unless you import as root"
        )
        return None
    checks_password = any("no_pass_expiry" not in it.options for it in checks)
    return expiry_of(name, shadow, today, checks_password=checks_password)


def _module_notes(modules: Sequence[Module], files: _Files) -> Iterator[str]:
    for module in _uses(modules, "pam_access", "auth", "account", "session"):
        texts = files.with_drop_ins("access", module.options.get("accessfile"))
        if any(line.startswith("-") for text in texts for line in text.split("\n")):
            yield (
                "the rules of pam_access (access.conf) deny some users, and CronCord does not apply "
                "them; pause the jobs of users who may not use cron"
            )
    if _uses(modules, "pam_loginuid", "session"):
        yield "runs have no login UID (pam_loginuid), so auditd does not attribute them to their user"
    others = {it.name for it in modules if it.type in {"account", "session"}} - _NEED_NO_NOTE
    if others:
        yield f"CronCord does not apply these modules: {', '.join(sorted(others))}"


def expiry_of(user: str, shadow: str, today: date, *, checks_password: bool) -> str:
    """Return what has expired, or an empty string. A locked password does not stop cron."""
    entries = (line.split(":") for line in shadow.split("\n"))
    fields = next((it for it in entries if it[0] == user and len(it) == _FIELDS), None)
    if fields is None:
        return ""
    changed, _, max_age, _, _, expires = (
        int(field) if _DAYS.fullmatch(field) else None for field in fields[2:8]
    )
    now = (today - _EPOCH).days
    if expires is not None and expires <= now:
        return f"the account {user} expired on {_EPOCH + timedelta(expires)}"
    if not checks_password or changed is None:
        return ""
    if changed == 0 or (max_age is not None and changed + max_age < now):
        return f"the password of {user} has expired"
    return ""
