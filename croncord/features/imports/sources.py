"""Import of jobs from other schedulers.

Each reader returns one `Found` per job: the equivalent job's fields and any differences, or why it
cannot be imported. It also computes the next run times by the old scheduler's own rules, so that a
preview can show both side by side.
"""

from collections.abc import Callable

from croncord.features.imports.cronicle.events import read_cronicle
from croncord.features.imports.dkron.jobs import read_dkron
from croncord.features.imports.source_job import Found

__all__ = ["Reader", "read_cronicle", "read_dkron"]

Reader = Callable[..., list[Found]]
