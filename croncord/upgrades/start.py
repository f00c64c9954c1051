"""The step of a member's start that prepares the conversion of an earlier release's data."""

import logging
from functools import partial

from msgspec.structs import replace

from croncord.clock import SystemClock, to_milliseconds
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.own_backup import copy_of_stopped_node, write_or_stop
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.raft.membership import old_log_of
from croncord.state.image import decode_image

log = logging.getLogger(__name__)


def prepare_conversion(settings: Settings) -> None:
    """Try the conversion of a stopped member's old data, and back that data up. Blocks.

    Raises StoreError. The member has then changed nothing, so the earlier release can still run.
    """
    if not DataDir(settings.data_dir).has_journal:
        return
    old = old_log_of(settings.data_dir)
    if old is None:
        return
    now = to_milliseconds(SystemClock().now())
    converted = old.convert(raise_at=now, with_original=True)
    state, _requests = decode_image([converted.image])
    original = converted.original
    if original is None or original.level >= OLDEST_LEVEL or not settings.backups:
        return
    copy = copy_of_stopped_node(settings, state)
    header = replace(copy.header, state_digest=original.digest)
    copy = copy._replace(header=header, encode=partial(iter, [original.image]))
    path = write_or_stop(settings, copy, f"level-{original.level}")
    log.info("backed up the data of feature level %d to %s", original.level, path)
