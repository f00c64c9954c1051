"""A member's `worker_token_file`, which is read for each join request."""

import logging
import os

from croncord.config.local_files import read_key_file
from croncord.config.settings import Settings, read_token
from croncord.errors import ConfigError
from croncord.protocol.join import TOKEN_PREFIX

log = logging.getLogger(__name__)

_HINT = "Generate a separate token with `head -c 32 /dev/urandom | base64`."


def read_worker_token(settings: Settings) -> str:
    """Return the token; empty without the setting or its file. Raises ConfigError.

    Deleting the file revokes the token, and must not keep the member from starting.
    """
    path = settings.worker_token_file
    if path is None:
        return ""
    if not os.access(path, os.F_OK):
        log.warning("worker_token_file: cannot find %s, so it admits no workers", path)
        return ""
    token = read_token(path, "worker_token_file")
    if token.startswith(TOKEN_PREFIX):
        raise ConfigError(
            f"worker_token_file: {path} begins with {TOKEN_PREFIX}, which is reserved for the "
            "tokens of `croncord cluster join-token`",
            hint=_HINT,
        )
    credentials = {
        "secret_file": settings.secret_file or settings.data_dir / "cluster.secret",
        "accept_secret_file": settings.accept_secret_file,
        "bootstrap_token_file": settings.bootstrap_token_file,
    }
    for setting, other in credentials.items():
        if other and os.access(other, os.R_OK) and read_key_file(other, setting) == token:
            raise ConfigError(
                f"worker_token_file: {path} has the same text as {other}, which workers must not know",
                hint=_HINT,
            )
    return token


def current_worker_token(settings: Settings) -> str:
    """Return the token of a running member; empty, after logging why, if it is not usable."""
    try:
        return read_worker_token(settings)
    except ConfigError as error:
        log.warning("%s. %s", error.message, error.hint)
        return ""
