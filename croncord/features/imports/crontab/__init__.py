"""Crontab parsing and conversion to jobs.

`read_crontab` parses a file, `describe` explains each parsed line, and `job_fields` converts the
entries to job definitions.
"""

from croncord.features.imports.crontab.dialects import CRONS, Cron
from croncord.features.imports.crontab.jobs import describe, job_fields
from croncord.features.imports.crontab.lines import Assignment, Entry, Line, Refusal
from croncord.features.imports.crontab.reader import cron_of, read_crontab

__all__ = [
    "CRONS",
    "Assignment",
    "Cron",
    "Entry",
    "Line",
    "Refusal",
    "cron_of",
    "describe",
    "job_fields",
    "read_crontab",
]
