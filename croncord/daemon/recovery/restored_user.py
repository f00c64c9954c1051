"""The service user of a restored node: that of the member that it replaces, unless one was chosen."""

import os
from typing import NamedTuple

from croncord.cli.output import note
from croncord.config.file import read_config_file
from croncord.config.local_files import default_data_dir
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.restore_plan import Backup
from croncord.daemon.setup import drop_ins, systemd_service, user_change
from croncord.daemon.setup.file_transfer import NodeFiles
from croncord.daemon.setup.ownership import owner_of, service_user
from croncord.daemon.setup.stopped_node import SERVICE_CONFIG
from croncord.daemon.setup.user_effects import about_former_user
from croncord.errors import CronCordError


class RestoredUser(NamedTuple):
    """What a restore does about the service user."""

    former: str = ""
    """The user in the backup; empty if it has none."""
    message: str = ""
    files: NodeFiles | None = None
    """The files of the service, if it has to get the former user."""

    @property
    def run_as(self) -> str:
        return self.former if self.files else ""

    def apply(self) -> None:
        """Change the user of the stopped service. Otherwise the printed `cluster init` does that."""
        # The change would start a failed service, before `cluster init` has configured it.
        if self.files is None or systemd_service.was_started():
            return
        try:
            user_change.check_change(self.former, self.files)
            user_change.change_user(self.former, self.files)
        except CronCordError as error:
            note(
                f"warning: the service user is not {self.former} yet: {error.message}. {error.hint}"
            )


def choose_user(settings: Settings, backup: Backup) -> RestoredUser:
    """Decide it before the restore changes the state and the data directory.

    Under a name that the backup lacks, a new host gets the user of the member that wrote it. If a
    drop-in sets `User=`, or the node is not croncord.service, the user stays and the restore only warns
    of a difference.
    """
    name = settings.name
    data_dir = settings.data_dir
    is_new_host = not DataDir(data_dir).was_used
    if is_new_host and name not in backup.state.nodes:  # under a new name, it runs the same jobs
        name = backup.header.node
    node = backup.state.nodes.get(name)
    of_service = service_user(data_dir)
    former = node.service_user if node else ""
    own = (of_service or owner_of(data_dir)).pw_name
    is_chosen = of_service is not None and drop_ins.drop_in_user() is not None
    if former == own:
        return RestoredUser(former)
    if not former and (is_chosen or not is_new_host):
        return RestoredUser()
    if former and of_service and not is_chosen and (files := _service_files(settings)):
        message = f"The service runs as the user {former}, like the previous {name}."
        return RestoredUser(former, message, files)
    warning = about_former_user(name, former, own, has_service=of_service is not None)
    return RestoredUser(former, warning)


def _service_files(settings: Settings) -> NodeFiles | None:
    """Return the files of croncord.service; None if it has another data directory."""
    if not SERVICE_CONFIG.exists():
        return None
    present = read_config_file(SERVICE_CONFIG, Settings.__struct_fields__)
    if str(present.get("data_dir", default_data_dir(os.environ))) != str(settings.data_dir):
        return None
    return NodeFiles.of(present, settings.data_dir, SERVICE_CONFIG)
