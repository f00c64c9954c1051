"""Options and output for jobs that a source manages."""

import argparse
from datetime import datetime

from croncord.cli import format as fmt
from croncord.operations.jobs import JobAnswer


def add_override_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--override",
        default="",
        metavar="REASON",
        help="also change jobs that a git source manages; the audit log records the reason",
    )


def source_cell(job: JobAnswer) -> str:
    managed = job.managed_by
    if managed is None:
        return fmt.cell(None)
    if managed.source_state == "synced":
        return fmt.cell(f"{managed.source} ({managed.state})")
    own = "" if managed.state == "synced" else f"{managed.state}, "
    return fmt.cell(f"{managed.source} ({own}source {managed.source_state})")


def source_facts(job: JobAnswer, now: datetime) -> list[tuple[str, str]]:
    managed = job.managed_by
    if managed is None:
        return []
    facts = [
        ("source", source_cell(job)),
        ("file", fmt.cell(managed.file)),
        ("commit", fmt.cell(managed.commit)),
    ]
    if managed.source_message:
        facts.insert(1, ("source status", fmt.cell(managed.source_message)))
    if it := managed.override:
        facts.append(("override", fmt.cell(f"{it.reason} ({it.by}, {fmt.relative(it.at, now)})")))
    return facts
