"""Change of the user that runs croncord.service.

Every step can be repeated. `PENDING` keeps what a repetition could no longer find out.
"""

import contextlib
import fcntl
import os
import pwd
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from croncord.cli.output import note
from croncord.daemon.data_dir import DataDir
from croncord.daemon.setup import accounts, drop_ins, systemd_service, user_effects
from croncord.daemon.setup.file_transfer import (
    FileTransfer,
    NodeFiles,
    check_transferable,
)
from croncord.daemon.setup.ownership import owner_of, unit_user
from croncord.errors import ConfigError, Conflict, CronCordError
from croncord.node.process.cleanup import running_shims
from croncord.node.shim import rundir
from croncord.node.shim.order import read_order
from croncord.storage.private_file import write_private
from croncord.text.os_errors import os_error_text

PENDING: Final = drop_ins.DROP_IN.with_suffix(".pending")
LOCK: Final = Path("/run/croncord-service-user.lock")
SCRIPT_SECONDS: Final = 10
"""Well below the time after which the leader gives up the runs of an unreachable node."""
_POLL_SECONDS: Final = 0.25


class _Pending(msgspec.Struct):
    former: set[int] = set()
    """The users that may own files of the node."""
    was_started: bool = False
    was_ready: bool = False


def check_change(name: str, files: NodeFiles) -> None:
    """Raise ConfigError if the service could not run as this user. Changes nothing."""
    user = unit_user(name)
    if name and user and _is_in_effect(user, files):
        return
    check_transferable(files.data_dir)
    accounts.check_account(name, systemd_service.program(), files.data_dir)
    is_limit_replaced = any(it.startswith("CapabilityBoundingSet") for it in drop_ins.extra_lines())
    if user and not is_limit_replaced:
        _check_capabilities(user)


def change_user(name: str, files: NodeFiles, *, was_started: bool = False) -> bool:
    """Run the service as this user, after `check_change`. Return whether that changed anything.

    A stopped service stays stopped, unless it `was_started` before the caller stopped it.

    A node that was not ready before, for example without a quorum, only has to start.
    """
    with _explaining_os_errors(), _locked(LOCK, "another command is changing the service user"):
        user = unit_user(name)
        if user and _is_in_effect(user, files):
            return False
        is_resumed = PENDING.exists()
        daemon_user = systemd_service.running_user()
        previous = daemon_user or systemd_service.configured_user() or owner_of(files.data_dir)
        pending = _begin(files, user, was_started=was_started)
        try:
            systemd_service.stop()
            _wait_for_runs(files.data_dir, user)
            _switch(name, files, pending, previous)
        except BaseException:
            _start_again(pending, daemon_user)
            if not is_resumed:
                PENDING.unlink()
            raise
        PENDING.unlink()
    if systemd_service.is_ready():
        for message in user_effects.about_jobs(files.data_dir, systemd_service.existing_user()):
            note(message)
    return True


def change_owner(name: str, files: NodeFiles) -> pwd.struct_passwd:
    """Give a stopped node that has no service to this user. Raises ConfigError, Conflict."""
    previous = owner_of(files.data_dir)
    user = unit_user(name)
    if user and user.pw_uid == previous.pw_uid:
        return user
    with _explaining_os_errors(), _node_lock(files.data_dir):
        _wait_for_runs(files.data_dir, user)
        user = user or accounts.create_account(name, files.data_dir)
        skipped = FileTransfer(files, {previous.pw_uid}, user).apply()
    for message in user_effects.about_files(files, previous, user, skipped):
        note(message)
    return user


def _former_users(files: NodeFiles) -> set[int]:
    # These two differ if the unit was edited since the start.
    users = (systemd_service.running_user(), systemd_service.configured_user())
    owners = {owner_of(files.data_dir).pw_uid, *(it.pw_uid for it in users if it)}
    with contextlib.suppress(FileNotFoundError):
        owners.add(files.data_dir.stat().st_uid)
    return owners


def _is_in_effect(user: pwd.struct_passwd, files: NodeFiles) -> bool:
    configured = systemd_service.configured_user()
    if PENDING.exists() or configured is None or configured.pw_uid != user.pw_uid:
        return False
    if running := systemd_service.running_user():
        return running.pw_uid == user.pw_uid
    return not FileTransfer(files, _former_users(files), user).is_needed()


def _begin(files: NodeFiles, user: pwd.struct_passwd | None, *, was_started: bool) -> _Pending:
    pending = _Pending()
    if PENDING.exists():
        pending = msgspec.json.decode(PENDING.read_bytes(), type=_Pending)
    pending.former |= _former_users(files) | ({user.pw_uid} if user else set())
    pending.was_started |= was_started or systemd_service.was_started()
    pending.was_ready |= systemd_service.is_ready()
    if not PENDING.parent.exists():
        PENDING.parent.mkdir()
        PENDING.parent.chmod(0o755)
    write_private(PENDING, msgspec.json.encode(pending))
    return pending


def _wait_for_runs(data_dir: Path, user: pwd.struct_passwd | None) -> None:
    """Raise Conflict if the user could not supervise a run's script or store its artifacts."""
    deadline = time.monotonic() + SCRIPT_SECONDS
    time.sleep(_POLL_SECONDS)  # a shim may just be starting
    while running_shims(data_dir / "runs"):
        if time.monotonic() > deadline:
            raise _busy(data_dir, f"scripts are still running after {SCRIPT_SECONDS} s")
        time.sleep(_POLL_SECONDS)
    if user and user.pw_uid == 0:
        return
    readable = (None, user.pw_uid if user else None)
    for file in data_dir.glob(f"runs/*/{rundir.ORDER}"):
        order = read_order(str(file.parent))
        if order.get("uid") in readable or file.with_name(rundir.PACKED).exists():
            continue
        if (artifacts := order.get("files")) and any(Path(artifacts).glob("*")):
            raise _busy(data_dir, f"the artifacts of a run as {order['user']} were not stored yet")


def _busy(data_dir: Path, cause: str) -> Conflict:
    node = DataDir(data_dir).place().identity.name or "NODE"
    return Conflict(
        f"the service user was not changed, because {cause}",
        hint=f"Run `croncord node drain {node} --wait` on a member, then this command again, "
        f"then `croncord node undrain {node}`.",
    )


def _switch(name: str, files: NodeFiles, pending: _Pending, previous: pwd.struct_passwd) -> None:
    """Change the account, the files and the unit of a stopped node and start it, or undo it all."""
    with contextlib.ExitStack() as undo:
        undo.callback(note, "Undid the change of the service user.")
        if (user := unit_user(name)) is None:
            user = accounts.create_account(name, files.data_dir)
            undo.callback(accounts.delete_account, name)
            pending.former.add(user.pw_uid)
            write_private(PENDING, msgspec.json.encode(pending))
        transfer = FileTransfer(files, pending.former, user)
        edit = drop_ins.UserEdit()
        with _node_lock(files.data_dir):
            undo.callback(transfer.undo, previous)
            skipped = transfer.apply()
        _check_readable(user, files)
        undo.callback(systemd_service.reload_units)
        undo.callback(edit.undo)
        messages = edit.apply(user.pw_name)
        systemd_service.reload_units()
        _check_unit(user)
        if pending.was_started:
            undo.callback(systemd_service.stop)
            systemd_service.start(until_ready=pending.was_ready)
        undo.pop_all()
    for message in (*messages, *user_effects.about_files(files, previous, user, skipped)):
        note(message)


def _start_again(pending: _Pending, daemon_user: pwd.struct_passwd | None) -> None:
    """Start the node after a failure, without hiding that failure."""
    if not pending.was_started:
        return
    try:
        if daemon_user and daemon_user != systemd_service.configured_user():
            drop_ins.UserEdit().apply(daemon_user.pw_name)
            systemd_service.reload_units()
            note(f"Set User={daemon_user.pw_name} in {drop_ins.DROP_IN}, who owns the files.")
        systemd_service.start(until_ready=pending.was_ready)
    except CronCordError as error:
        note(f"warning: the node does not run as its previous user either: {error.message}")
    else:
        note("The node runs again as its previous user.")


def _check_readable(user: pwd.struct_passwd, files: NodeFiles) -> None:
    for path in filter(None, (files.data_dir, files.config_file, *files.named)):
        if path.exists() and not accounts.succeeds_as(user, ["test", "-r", str(path)]):
            raise ConfigError(
                f"the user {user.pw_name} cannot read {path}",
                hint="The file is another user's, has other hard links, or is in a closed directory. "
                f"Give {user.pw_name} access or move the file, then run this command again.",
            )


def _check_unit(user: pwd.struct_passwd) -> None:
    if systemd_service.configured_user() != pwd.getpwnam(user.pw_name):
        raise ConfigError(
            f"another file of croncord.service overrides the user in {drop_ins.DROP_IN}",
            hint="Find that User= line with `systemctl cat croncord`, and delete it.",
        )
    _check_capabilities(user)


def _check_capabilities(user: pwd.struct_passwd) -> None:
    if user.pw_uid == 0 and not systemd_service.may_switch_users():
        raise ConfigError(
            "croncord.service withholds CAP_SETUID or CAP_SETGID, so root could not run jobs as "
            "other users",
            hint="If Ansible manages this host, set croncord_run_as and run the playbook. Otherwise "
            "delete the CapabilityBoundingSet= line that `systemctl cat croncord` shows.",
        )


def _node_lock(data_dir: Path) -> contextlib.AbstractContextManager[None]:
    if not (data_dir / "lock").is_file():
        return contextlib.nullcontext()
    return _locked(data_dir / "lock", f"a node outside the service is using {data_dir}")


@contextlib.contextmanager
def _locked(path: Path, conflict: str) -> Iterator[None]:
    descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(conflict, hint="Run this command again when that has ended.") from None
        yield
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _explaining_os_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise CronCordError(
            f"cannot change the service user: {error.filename}: {os_error_text(error)}",
            hint="Fix that, then run this command again.",
        ) from None
