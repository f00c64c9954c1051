"""The default data directory, and reading a key file. Clients need these without the settings."""

import os
from collections.abc import Mapping
from pathlib import Path

from croncord.errors import ConfigError, Invalid
from croncord.storage.file_modes import chown_hint
from croncord.text.files import read_text


def default_data_dir(environment: Mapping[str, str]) -> Path:
    """Return the default data directory for the current user."""
    if os.geteuid() == 0:
        return Path("/var/lib/croncord")
    home = environment.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    default = Path(home) / "croncord"
    # A volume that an old container image used with `--user croncord` has the data there.
    nested = default / ".local/state/croncord"
    return nested if os.access(nested / "node.json", os.F_OK) else default


def read_key_file(path: Path, setting: str) -> str:
    """Return the stripped token or secret in a file. Raises ConfigError."""
    try:
        text = read_text(path).strip()
    except Invalid as error:
        hint = error.hint or chown_hint(path)
        raise ConfigError(f"{setting}: {error.message}", hint=hint) from None
    if not text.isascii():
        raise ConfigError(
            f"{setting}: {path} contains non-ASCII characters",
            hint="Copy the token or secret again. It contains only ASCII letters, digits and punctuation.",
        )
    return text
