"""Reads crontabs: what each line means, and the job that does the same.

lines = read_crontab(text, system=True, cron=CRONS["cronie"])
for line in lines: print(describe(line))
for entry, fields in job_fields(lines, file="/etc/crontab", timezone="Europe/Berlin"): ...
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
