"""Disks that fail once, are full or slow, for real processes: see `faulty_disk.c`."""

import subprocess
from pathlib import Path

from tests.support.prerequisites import require

SOURCE = Path(__file__).with_suffix(".c")


def ask(directory, fault, text):
    """Have a fault happen on files whose path contains the text."""
    draft = Path(directory, f".{fault}")
    draft.write_text(text)
    draft.rename(Path(directory, fault))


class FaultyDisk:
    """The faults of the processes that were started with its environment."""

    def __init__(self, directory):
        compiler = require("cc")
        library = directory / "shaky_disk.so"
        subprocess.run([compiler, "-shared", "-fPIC", "-o", library, SOURCE, "-ldl"], check=True)
        self._wishes = directory / "faults"
        self._wishes.mkdir()
        self.environment = {"LD_PRELOAD": str(library), "SHAKY_DISK": str(self._wishes)}

    def ask(self, fault, text):
        """Have a fault happen on files whose path contains the text."""
        ask(self._wishes, fault, text)

    def has_come(self, fault):
        """Whether a fault that comes once has come."""
        return not (self._wishes / fault).exists()

    def mend(self, fault):
        """End a fault that lasts."""
        (self._wishes / fault).unlink(missing_ok=True)
