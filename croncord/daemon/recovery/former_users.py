"""The Unix users of a restored node: those of the node that it replaces, unless others were chosen."""

from typing import NamedTuple

from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.restore_plan import Backup
from croncord.daemon.setup.ownership import find_user
from croncord.daemon.setup.run_as import HostUsers
from croncord.daemon.setup.stopped_node import node_user, unit_user
from croncord.daemon.unix_users import UserDefaults
from croncord.node.host.user_probe import may_switch_users


class FormerUsers(NamedTuple):
    """What a restore does about `Node.service_user`."""

    former: str = ""
    """The value in the backup; empty if it has none."""
    message: str = ""
    run_as: str = ""
    """The option for the printed `cluster init`."""
    defaults: UserDefaults | None = None
    """What to record. The jobs of a 0.7.0 backup stay root only if the first start allows that."""


def former_users(settings: Settings, backup: Backup) -> FormerUsers:
    """Decide it before the restore changes the state and the data directory."""
    name = settings.name
    data_dir = settings.data_dir
    is_new_host = not DataDir(data_dir).was_used
    if is_new_host and name not in backup.state.nodes:  # under a new name, it runs the same jobs
        name = backup.header.node
    node = backup.state.nodes.get(name)
    former = node.service_user if node else ""
    user = node_user(data_dir, unit_user(data_dir))
    now = HostUsers.of(settings, user).run_as
    if former == now or not (former or is_new_host):
        return FormerUsers(former)
    if not former:
        warning = f"warning: the previous {name} ran as an unknown user."
        return FormerUsers("", f"{warning} If that was root, add --run-as root to `cluster init`.")
    setting = "allow_other_users" if former == "root" else "job_user"
    warning = (
        f"warning: the previous {name} ran as the user {former}, unlike this host. "
        f"To keep the user of its jobs, use --run-as {former}, or the setting {setting}."
    )
    if _has_chosen(settings, former) or not may_switch_users():
        return FormerUsers(former, warning)
    if not is_new_host or user.pw_uid != 0 or find_user(former) is None:
        return FormerUsers(former, warning, former)
    if former == "root":
        message = f"This host allows jobs of other users, including root, like the previous {name}."
        return FormerUsers(former, message, former, UserDefaults(allow_other_users=True))
    message = f"Jobs run as the user {former}, like on the previous {name}."
    return FormerUsers(former, message, former, UserDefaults(job_user=former))


def _has_chosen(settings: Settings, former: str) -> bool:
    """Return whether the host's own settings contradict `--run-as FORMER`."""
    if former == "root":
        return settings.allow_other_users is False
    return bool(settings.job_user or settings.allow_other_users)
