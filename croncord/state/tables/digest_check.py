"""The startup check that the installed msgspec gives the same digests as on other nodes."""

from datetime import UTC, date, datetime
from enum import StrEnum
from typing import Final

import msgspec

from croncord.errors import ConfigError
from croncord.state.tables.digest import Digest

_EXPECTED: Final = 0x132D612662E973DAD13B5B7F4B48827E


class _Choice(StrEnum):
    FIRST = "first"


def check_digest_encoding() -> None:
    """Raise ConfigError if a fixed value has another digest than it must have."""
    digest = Digest()
    digest.put("sample", _sample())
    if digest.sum != _EXPECTED:
        raise ConfigError(
            f"msgspec {msgspec.__version__} encodes values differently than CronCord expects, "
            "so this node's state digest would differ from that of other nodes",
            hint="Install a compatible version with `pip install msgspec==0.23.0`, "
            "and start the node again.",
        )


def _sample() -> object:
    """Return a value with each type and struct layout that the tables store."""
    fields = [(name, int, 0) for name in "ponmlkjihgfedcba"]
    structs = [
        msgspec.defstruct("Sample", fields[:count], omit_defaults=True, array_like=is_array)(
            1, 0, 2
        )
        for count, is_array in ((15, False), (16, False), (15, True))
    ]
    times = [datetime(year, 1, 2, 3, 4, 5, us, UTC) for year in (2026, 2199) for us in (0, 6000)]
    scalars = (None, True, -1, 300, 2**40, 0.5, 1.0, "é" * 20, b"\xff", _Choice.FIRST)
    return {"times": times, "structs": structs, "scalars": scalars, "day": date(2026, 1, 2)}
