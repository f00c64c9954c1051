"""`croncord audit verify`: check the hash chain on all members, or in an exported file."""

import argparse
import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import SingleValue, Verbs, add_verb
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.json_format import parse_entry
from croncord.domain.audit.verification import Anchor, ChainCheck, ChainReport, parse_anchor
from croncord.errors import ConfigError, Unreachable
from croncord.features.audit import operations as ops
from croncord.text.os_errors import os_error_text

_ANSWER_SECONDS = 900.0
_ALTERED = 1
_LIST_OPTIONS = ("since", "until", "by", "subject", "action", "export")


def add_verify(verbs: Verbs[Any]) -> None:
    parser = add_verb(
        verbs,
        "verify",
        verify,
        "check that no audit entry was changed, removed or inserted",
        example=(
            "croncord audit verify\n"
            'croncord audit verify --anchor "$(cat anchor.txt)"\n'
            "croncord audit verify --file audit.ndjson"
        ),
    )
    parser.add_argument(
        "--anchor",
        action="append",
        default=[],
        metavar="NUMBER:HASH",
        help="also require this entry, as printed by an earlier verification; repeatable",
    )
    parser.add_argument(
        "--file",
        action=SingleValue,
        type=Path,
        help="verify this NDJSON export or these syslog lines, without contacting the cluster",
    )


def verify(args: argparse.Namespace) -> int:
    """Print the result. Returns 0 if intact, 1 for a problem, 3 if a member was not verified."""
    if option := next((name for name in _LIST_OPTIONS if getattr(args, name)), None):
        raise ConfigError(
            f"--{option} cannot be combined with verify",
            hint="Verification always covers the whole audit log or file.",
        )
    anchors = [parse_anchor(text) for text in args.anchor]
    if args.file is None:
        return connected(_verify_cluster)(args)
    report = _verify_file(args.file, anchors)
    intact = not report.problem_count
    if args.json:
        print_json(
            {"intact": intact, "anchor": report.anchor, "report": msgspec.to_builtins(report)}
        )
    else:
        _print_report(str(args.file), report)
        if intact:
            echo(f"anchor: {report.anchor}")
    return 0 if intact else _ALTERED


async def _verify_cluster(client: Transport, args: argparse.Namespace) -> int:
    query = ops.VerifyQuery(anchor=tuple(args.anchor))
    async with client.stream(ops.VERIFY_AUDIT, query, quiet_seconds=_ANSWER_SECONDS) as body:
        document = json.loads(b"".join([data async for data in body]))
    result: ops.Verification = Reply(document, ops.Verification).value
    reports = [member.report for member in result.members if member.report]
    is_altered = any(report.problem_count for report in reports)
    if args.json:
        print_json(document)
    else:
        for member in result.members:
            if member.report:
                _print_report(member.node, member.report)
            else:
                echo(fmt.printable(f"{member.node}: not verified: {member.error}"))
        if result.intact:
            echo(f"anchor: {result.anchor}")
            note("Keep the anchor outside the cluster, and pass it with --anchor next time.")
        elif is_altered:
            note("hint: See /docs/secure/audit#if-verification-fails in the manual.")
    if result.intact:
        return 0
    return _ALTERED if is_altered else Unreachable.exit_code


def _print_report(name: str, report: ChainReport) -> None:
    count = report.problem_count
    result = f"FAILED, {fmt.plural(count, 'problem')}" if count else "intact"
    span = f"entries {report.first} to {report.last}" if report.entries else "no entries"
    older = f"; {report.unchained} from before the hash chain" if report.unchained else ""
    echo(fmt.printable(f"{name}: {result} ({span}{older})"))
    for problem in report.problems:
        echo(fmt.printable(f"  {problem.kind}: {problem.message}"))
    if count > len(report.problems):
        echo(f"  and {count - len(report.problems)} more")


def _verify_file(path: Path, anchors: Sequence[Anchor]) -> ChainReport:
    try:
        with path.open("rb") as lines:
            entries, unreadable = _read(lines)
    except OSError as error:
        raise ConfigError(f"{path}: {os_error_text(error)}", hint="Check the path.") from None
    chained = [entry for entry in entries if entry.chain]
    if not chained:
        raise ConfigError(
            f"{path} contains no audit entries with a hash chain",
            hint="As an admin, run `croncord audit --export ndjson > FILE`. CSV cannot be verified.",
        )
    oldest = min(chained, key=lambda entry: entry.chain.sequence if entry.chain else 0)
    check = ChainCheck(anchors, oldest.at)
    for number in unreadable:
        check.note("unreadable", f"line {number} is not an audit entry")
    for entry in entries:
        check.add(entry)
    return check.finish_file()


def _read(lines: Iterable[bytes]) -> tuple[Iterable[AuditEntry], list[int]]:
    """Return the entries, deduplicated across members, and the numbers of unparsable lines."""
    entries: dict[AuditEntry, None] = {}
    unreadable = []
    for number, line in enumerate(lines, 1):
        try:
            entries[parse_entry(line[max(0, line.find(b"{")) :])] = None
        except (ValueError, RecursionError):
            if line.strip():
                unreadable.append(number)
    return entries, unreadable
