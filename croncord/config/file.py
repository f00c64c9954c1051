"""Reading a node's TOML configuration file."""

import re
import tomllib
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from croncord.errors import ConfigError, Invalid
from croncord.text.files import pasted_text_hint, read_text


def read_config_file(path: Path, known: Sequence[str]) -> dict[str, Any]:
    """Return the settings in the file, which must be among `known`. Raises ConfigError."""
    try:
        text = read_text(path)
        found = tomllib.loads(text)
    except Invalid as error:
        raise ConfigError(error.message, hint=error.hint) from None
    except tomllib.TOMLDecodeError as error:
        if key := _repeated_key(text, str(error)):
            raise ConfigError(
                f"{path}: the setting {key!r} appears more than once",
                hint="Keep only its last line. If you appended the settings of a join token twice, "
                "delete the older ones.",
            ) from None
        raise ConfigError(f"{path}: {error}", hint=pasted_text_hint(text, str(error))) from None
    except RecursionError:
        raise ConfigError(f"{path} is nested too deeply") from None
    named = {key.replace("-", "_"): value for key, value in found.items()}
    if unknown := sorted(named.keys() - set(known)):
        raise ConfigError(
            f"{path}: unknown setting {unknown[0]!r}", hint=f"Valid settings: {', '.join(known)}."
        )
    return named


def _repeated_key(text: str, error: str) -> str:
    """Return the first key that is set twice, if that is the cause of the TOML error."""
    if not error.startswith("Cannot overwrite a value"):
        return ""
    counts = Counter(re.findall(r"^[ \t]*([\w-]+)[ \t]*=", text, flags=re.MULTILINE))
    return next((key for key, count in counts.items() if count > 1), "")
