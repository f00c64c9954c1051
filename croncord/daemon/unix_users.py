"""The node's Unix users at startup: their defaults, the job user's account, and what it can reach.

The defaults are in a file. A node that lacks it, and has run as root, is from before level 8.
"""

import logging
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from croncord.config.data_files import RUNS, UNIX_USERS
from croncord.config.settings import Settings
from croncord.daemon.setup.ownership import check_writable, find_user
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.errors import ConfigError, StartBlocked
from croncord.node.host.user_probe import may_switch_users
from croncord.node.process.job_users import Account, JobUsers, can_change, can_enter, permits
from croncord.node.shim.rundir import StartRefused
from croncord.storage.file_modes import user_name
from croncord.storage.private_file import write_private
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

DATA_DIR_MODE: Final = 0o710
"""The job user's group can reach its scripts, and nothing else."""
RUNS_MODE: Final = 0o711
JOB_USERS_HOME: Final = Path("/var/lib/croncord-jobs")
KEY_SETTINGS: Final = (
    "secret_file",
    "accept_secret_file",
    "tls_key",
    "tls_ca_key",
    "bootstrap_token_file",
    "join_token_file",
    "worker_token_file",
    "oidc_client_secret_file",
    "vault_token_file",
    "vault_secret_id_file",
)
"""The settings that name a file which jobs must not read."""


class UserDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """This host's defaults for the settings of the same names."""

    job_user: str = DEFAULT_JOB_USER
    allow_other_users: bool = False
    helper_user: str = ""


def user_defaults(data_dir: Path) -> UserDefaults:
    """Return the defaults of a node that starts as root. Raises ConfigError."""
    path = data_dir / UNIX_USERS
    try:
        if _is_roots(path):
            return msgspec.json.decode(path.read_bytes(), type=UserDefaults)
    except (OSError, msgspec.MsgspecError) as error:
        raise ConfigError(
            f"{path} is damaged: {error}",
            hint="Replace its content with {}, and set job_user and allow_other_users if you need them.",
        ) from None
    return UserDefaults(allow_other_users=_has_run_as_root(data_dir))


def _has_run_as_root(data_dir: Path) -> bool:
    has_identity = _is_roots(data_dir / "node.json") or _is_roots(data_dir / "address")
    return has_identity and _is_roots(data_dir / RUNS)


def store_user_defaults(data_dir: Path, defaults: UserDefaults) -> None:
    write_private(data_dir / UNIX_USERS, msgspec.json.encode(defaults))


def _is_roots(path: Path) -> bool:
    return os.path.lexists(path) and path.lstat().st_uid == 0


def with_unix_users(settings: Settings) -> Settings:
    """Apply the defaults, and change nothing on the host. Raises ConfigError."""
    if not may_switch_users():
        _check_own_user(settings)
        return with_own_user(settings)
    defaults = user_defaults(settings.data_dir)
    allows_others = settings.allow_other_users
    return msgspec.structs.replace(
        settings,
        job_user=settings.job_user or defaults.job_user,
        allow_other_users=defaults.allow_other_users if allows_others is None else allows_others,
        helper_user=settings.helper_user or defaults.helper_user,
    )


def with_own_user(settings: Settings) -> Settings:
    """Return the settings of a node that runs everything as its own user."""
    return msgspec.structs.replace(settings, job_user="", allow_other_users=False, helper_user="")


def _check_own_user(settings: Settings) -> None:
    own = user_name(os.geteuid())
    for name in ("job_user", "helper_user"):
        wanted = getattr(settings, name)
        if wanted not in ("", own):
            raise ConfigError(
                f"{name} is {wanted}, but the node runs as {own} and cannot switch users",
                hint=f"Start it as root, with CAP_SETUID and CAP_SETGID, or remove {name}.",
            )


def set_up_unix_users(settings: Settings) -> Settings:
    """Like `with_unix_users`, but also create the job user and its way in. Raises ConfigError."""
    settings = with_unix_users(settings)
    if os.geteuid() != 0:
        return settings
    account = _job_account(settings)
    data_dir = settings.data_dir
    check_writable(data_dir)
    try:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        _record_defaults(data_dir)
        if account.is_other and not has_other_purpose(data_dir):
            close_data_dir(data_dir, account.gid)
            (data_dir / RUNS).mkdir(exist_ok=True)
            (data_dir / RUNS).chmod(RUNS_MODE)
    except OSError as error:
        raise StartBlocked(
            f"data_dir: cannot prepare {data_dir} for the job user: {os_error_text(error)}"
        ) from None
    return settings


def _record_defaults(data_dir: Path) -> None:
    """Keep a new node from counting as one of an earlier release at its next start."""
    if not _is_roots(data_dir / UNIX_USERS) and not _has_run_as_root(data_dir):
        store_user_defaults(data_dir, UserDefaults())


def has_other_purpose(data_dir: Path) -> bool:
    """Return whether the directory's owner and mode are not for the node to change."""
    path = data_dir.resolve()
    is_home = path.parent == Path("/home") or path == Path("/root")
    return is_home or path in map(Path, ("/", "/srv", "/opt", "/var/lib", "/tmp"))  # noqa: S108


def close_data_dir(data_dir: Path, gid: int) -> None:
    """Give the directory to root, and let this group pass through it. Raises OSError."""
    status = data_dir.stat()
    mode = DATA_DIR_MODE | status.st_mode & stat.S_IXOTH
    if (status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)) != (0, gid, mode):
        data_dir.chmod(mode)
        os.chown(data_dir, 0, gid)
        data_dir.chmod(mode)  # its former owner may have changed it meanwhile


def _job_account(settings: Settings) -> Account:
    if settings.job_user == DEFAULT_JOB_USER:
        create_job_user(DEFAULT_JOB_USER)
    users = JobUsers.of(settings)
    try:
        users.helpers_account()
        return users.account("")
    except StartRefused as error:
        raise ConfigError(
            str(error), hint="Create the user, or change job_user or helper_user."
        ) from None


def create_job_user(name: str) -> None:
    """Create a system user with a home directory, unless it exists. Raises ConfigError."""
    if find_user(name):
        return
    home = JOB_USERS_HOME if name == DEFAULT_JOB_USER else Path("/var/lib", name)
    options = ["--system", "--user-group", "--shell", "/usr/sbin/nologin"]
    options += ["--create-home", "--skel", os.devnull, "--key", "HOME_MODE=0700"]
    command = ["/usr/sbin/useradd", *options, "--home-dir", str(home), name]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603
        failure = done.stderr.strip()
    except OSError as error:
        failure = f"{command[0]}: {os_error_text(error)}"
    if not find_user(name):  # another node of this host may have created it
        raise ConfigError(
            f"cannot create the user {name}, as whom jobs run: {failure}",
            hint="Create that user yourself, or name an existing one with --job-user.",
        )
    log.info("created the user %s for jobs, with the home directory %s", name, home)


def exposure(settings: Settings) -> str:
    """Return why the job user can get the node's keys; empty if it cannot, or that is accepted."""
    if settings.trust_editors:
        return ""
    account = JobUsers.of(settings).account("")
    if not account.is_other:
        return f"jobs run as {account.name} like the node itself"
    return next(_reachable_keys(settings, account), "")


def _reachable_keys(settings: Settings, account: Account) -> Iterator[str]:
    named = (getattr(settings, name) for name in KEY_SETTINGS)
    keys = [path for path in named if path and path.exists()]
    for path in keys:
        if can_enter(account, path.resolve().parent) and permits(account, path.stat(), os.R_OK):
            yield f"{account.name} can read {path}"
    for path in (settings.data_dir, *keys):
        if can_change(account, path):
            yield f"{account.name} can change {path}"
