"""`croncord cluster restore`: create a new cluster from a backup.

The first node is restored while it is stopped; the others join it with empty data directories. No
run from the backup is started; see `Restoring`.
"""

import argparse
import asyncio
import json
import os
import secrets
import shlex
import shutil
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, BinaryIO

from croncord.cli.format import plural, printable
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Verbs, choose_common_options
from croncord.cli.progress import Progress
from croncord.clock import SystemClock, to_milliseconds
from croncord.config.data_files import REPLACED_PREFIX
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.disk_space import explaining_file_errors
from croncord.daemon.recovery.backup_choice import newest_intact
from croncord.daemon.recovery.former_users import FormerUsers, former_users
from croncord.daemon.recovery.old_history import HISTORY_NAMES, keep_history
from croncord.daemon.recovery.replacement import is_interrupted, roll_back, transaction
from croncord.daemon.recovery.restore_plan import (
    SETTING_OPTIONS,
    Backup,
    Inputs,
    Plan,
    find_data_dir,
    plan_restore,
    read_inputs,
    rejoin_advice,
    secrets_in_backup,
    unreadable_secrets,
)
from croncord.daemon.recovery.unpack import Unpacking, check_backup, open_backup
from croncord.daemon.setup.adopted_entries import about_missing_entries
from croncord.daemon.setup.stopped_node import CONFIG_HELP, editing, inspecting, unit_user
from croncord.daemon.stored_ca import store_ca
from croncord.daemon.unix_users import store_user_defaults
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.backup_format import BackupReader, Header
from croncord.domain.model import join_names
from croncord.domain.node_model import Node
from croncord.domain.retention import RetentionLimits
from croncord.errors import CronCordError, ScheduleError
from croncord.features.backups.cli import described, print_backup, warn_if_local
from croncord.node.vault import SecretVault
from croncord.raft.installing import install
from croncord.schedule import check_schedule, zone_info, zone_names
from croncord.scheduler.zone_keeper import prepare_restore
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.cluster.awaited import BY_RESTORE
from croncord.state.cluster.former_nodes import adopted_count
from croncord.state.restoring import RestoreParameters, Restoring
from croncord.state.secrets import put_sealed
from croncord.state.state import ClusterState
from croncord.storage.private_file import write_private
from croncord.text.timestamps import iso_utc

_EXAMPLE = """examples:
  croncord cluster restore croncord.backup --dry-run
      verify the backup file and show its contents without changing anything
  croncord cluster restore croncord.backup --replace-data --dry-run
      check that this restore can succeed, while the node is still running
  croncord cluster restore croncord.backup --replace-data
      restore on a stopped member, which keeps its name, addresses, cluster secret and run history
  croncord cluster restore /var/lib/croncord/backups --replace-data
      restore the member's newest automatic backup
  croncord cluster restore croncord.backup --old-secret-file cluster.secret
      restore on a new host

Restore on only ONE node. The command prints how to start that node and how to add the others.
If you run it as root, it creates all files as the user that runs the node. A new host gets the
Unix users of the member that it replaces, unless its settings choose others.

Runs that were scheduled between the backup and the restore are recorded as skipped and do not
start. Runs that were active at the time of the backup are marked as lost or skipped. All users
must sign in again. API tokens stay valid.

Never run the old cluster and the restored cluster at the same time: both would run the same jobs."""
_RESTORE_OPTIONS = (
    *SETTING_OPTIONS,
    "config",
    "replace_data",
    "old_secret_file",
    "new_secret",
    "without_secrets",
    "catch_up",
    "paused",
)


def add_restore(verbs: Verbs[Any]) -> None:
    verb = verbs.add_parser(
        "restore",
        help="restore a backup into a new cluster (run on one stopped node)",
        description="Create the first node of a new cluster from a backup.",
        epilog=_EXAMPLE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=restore)
    add = verb.add_argument
    add(
        "file",
        type=Path,
        metavar="FILE",
        help="backup file, or a directory of automatic backups to use the newest intact one",
    )
    add(
        "--dry-run",
        action="store_true",
        help="check the restore with the other options and change nothing; without other options, "
        "verify only the file",
    )
    add(
        "--replace-data",
        action="store_true",
        help="move the existing data of this node to DATA_DIR/replaced-TIME, and put it back if the "
        "restore fails",
    )
    add("--config", type=Path, metavar="FILE", help=CONFIG_HELP)
    add("--data-dir", metavar="DIR", help="data directory, same as in `croncord serve`")
    add(
        "--name",
        help="name of this node, same as in `croncord serve` (default: its last name; on a new host, the host name if "
        "the backup has such a node, or else the member that wrote the backup)",
    )
    add("--http", metavar="HOST:PORT", help="HTTP listen address, same as in `croncord serve`")
    add("--raft", metavar="HOST:PORT", help="Raft listen address, same as in `croncord serve`")
    add(
        "--peer",
        action="append",
        metavar="NAME=RAFT_ADDR,HTTP_URL",
        help="initial member of the new cluster, same as in `croncord serve`; repeatable",
    )
    add(
        "--secret-file",
        metavar="FILE",
        help="file with the new cluster's secret, same as in `croncord serve`",
    )
    add(
        "--old-secret-file",
        type=Path,
        metavar="FILE",
        help="file with the old cluster secret; it is copied to the data directory, unless this node has a "
        "secret, with which the job secrets in the backup are then re-encrypted",
    )
    add(
        "--new-secret",
        action="store_true",
        help="generate a new cluster secret instead of keeping the old one",
    )
    add(
        "--without-secrets",
        action="store_true",
        help="restore even though the old cluster secret is lost; the job secrets in the backup cannot be decrypted, "
        "so you must set them again",
    )
    add(
        "--catch-up",
        action="store_true",
        help="treat runs scheduled since the backup as missed runs and apply each job's misfire policy; this may "
        "repeat runs that the old cluster already started",
    )
    add(
        "--paused",
        action="store_true",
        help="restore the cluster paused: skip scheduled runs until `croncord cluster resume`",
    )
    add("--json", action="store_true", help="print the result as JSON")
    choose_common_options(
        verb, "--dry-run --replace-data --old-secret-file --paused --catch-up --json"
    )


def restore(args: argparse.Namespace) -> int:
    """Check everything, then create the node. Raises ConfigError, Conflict, StoreError."""
    if not args.dry_run and is_interrupted(data_dir := find_data_dir(args)):
        with explaining_file_errors(data_dir), editing(data_dir):
            roll_back(data_dir)
    if os.path.isdir(args.file):  # noqa: PTH112 - `Path.is_dir` raises without permission
        args.file = newest_intact(args.file, lambda: find_data_dir(args))
    with Progress("backup") as progress:
        state, reader = check_backup(args.file, progress.tell)
    assert reader.header is not None, "a file with an end has a header"
    backup = Backup(reader.header, state, reader.restored_bytes)
    if args.dry_run and not any(getattr(args, name) for name in _RESTORE_OPTIONS):
        _print_file_check(args, backup, reader)
        return 0
    inputs = read_inputs(args, backup)
    data_dir = inputs.settings.data_dir
    with explaining_file_errors(data_dir), inspecting(data_dir):
        plan = plan_restore(args, inputs, backup)
    if args.dry_run:
        _print_dry_run(args, inputs.settings, backup, reader, plan)
    else:
        _restore(args, inputs, backup, reader)
    return 0


def _restore(
    args: argparse.Namespace, inputs: Inputs, backup: Backup, reader: BackupReader
) -> None:
    settings = inputs.settings
    state = backup.state
    header = backup.header
    data_dir = settings.data_dir
    old_nodes = dict(state.nodes)
    replaced = DataDir(data_dir).replaced_dir(SystemClock().now()) if args.replace_data else None
    user = former_users(settings, backup)
    skipped_until = header.at if args.catch_up else SystemClock().now()
    prepare_restore(state, settings.name, header.at, skipped_until)
    _load_schedules(state)
    with open_backup(args.file) as file, explaining_file_errors(data_dir), editing(data_dir):
        plan = plan_restore(args, inputs, backup)  # again, now that no node can change the files
        for value in plan.reencrypted:
            put_sealed(state, value)
        with transaction(data_dir, replaced):
            kept = asyncio.run(keep_history(replaced, data_dir, backup)) if replaced else []
            done = asyncio.run(_make(args, file, settings, backup, kept))
            _store_node_files(settings, plan)
            if user.defaults:
                store_user_defaults(data_dir, user.defaults)
    if settings.bootstrap_token_file and "bootstrap" not in state.tokens:
        note(
            f"warning: the token in {settings.bootstrap_token_file} becomes an admin token at the "
            "first start. If you had revoked it, replace it in that file on every member first."
        )
    absent = [node for name, node in old_nodes.items() if name not in state.nodes]
    done["join_token_commands"] = join_token_commands(absent)
    leftovers = _leftovers(args, settings, header)
    moved_to = str(replaced) if str(replaced) in leftovers else None
    if args.json:
        files = {"replaced_dir": moved_to, "leftovers": leftovers, "kept": kept}
        node = {"name": settings.name, "former_user": user.former or None}
        print_json({**described(header, reader), **done, **_plan_fields(plan), **files, **node})
        _print_host_warnings(settings.name, state, user)
        return
    _print_result(settings, header, done)
    if moved_to:
        _print_history(header, Path(moved_to), kept)
    _print_credentials(settings, header, plan)
    if "ledger" not in kept:
        note("Check the jobs that failed after the backup, and close their alerts yourself.")
    else:
        note("Close the alerts from after the backup that `croncord problem list` does not show.")
    _print_files(args, header, leftovers)
    _print_predecessor(settings.name, old_nodes.get(settings.name))
    _print_host_warnings(settings.name, state, user)
    _print_other_nodes(settings, absent, done["autonomous_nodes"])
    _print_later_steps(state)
    _print_first_start(args, settings, user)


def _print_files(args: argparse.Namespace, header: Header, leftovers: list[str]) -> None:
    if header.automatic:
        note(
            f"Keep the old cluster's backups in {printable(str(args.file.absolute().parent))} until "
            "the new cluster has its own. They do not expire."
        )
    if leftovers:
        note(
            "These contain old data or a cluster secret. Delete them when the cluster works, "
            "but keep a copy of the backup and its secret on another host:"
        )
    for path in leftovers:
        note(f"  {printable(path)}")


def _print_history(header: Header, replaced: Path, kept: list[str]) -> None:
    in_backup = {"ledger": header.ledger, "logs": header.output, "audit": header.ledger}
    if titles := [title for name, title in HISTORY_NAMES.items() if name in kept]:
        note(f"The restored cluster keeps this node's {', and its '.join(titles)}.")
    for name, title in HISTORY_NAMES.items():
        if name not in kept and not in_backup[name] and (replaced / name).exists():
            note(f"The restored cluster starts without the {title} in {replaced / name}.")


def _store_node_files(settings: Settings, plan: Plan) -> None:
    node_dir = DataDir(settings.data_dir)
    if plan.identity:
        node_dir.store_identity(plan.identity)
    if plan.ca_certificate:
        write_private(node_dir.authority_file, plan.ca_certificate)
    if plan.ca:
        store_ca(node_dir, SecretVault(plan.secret), plan.ca)
    is_in_data_dir = _secret_file(settings).resolve() == node_dir.secret_file.resolve()
    if is_in_data_dir and node_dir.secret() is None:
        node_dir.store_cluster_secret(plan.secret)


def _secret_file(settings: Settings) -> Path:
    return settings.secret_file or DataDir(settings.data_dir).secret_file


def _leftovers(args: argparse.Namespace, settings: Settings, header: Header) -> list[str]:
    """Return the paths that hold data or a secret, and that the restored node does not use."""
    paths = sorted(settings.data_dir.glob(f"{REPLACED_PREFIX}*"))
    if not header.automatic:
        paths.append(args.file)
    old = args.old_secret_file
    if old and old.is_file() and not old.samefile(_secret_file(settings)):
        paths.append(old)
    return [str(path.absolute()) for path in paths]


async def _make(
    args: argparse.Namespace,
    file: BinaryIO,
    settings: Settings,
    backup: Backup,
    kept: list[str],
) -> dict[str, Any]:
    state = backup.state
    header = backup.header
    limit = settings.output_bytes
    if "logs" in kept:  # they can fill the limit; the node deletes the oldest ones after its start
        limit = shutil.disk_usage(settings.data_dir).total
    unpacking = Unpacking(settings.data_dir, settings.name, output_bytes=limit)
    await unpacking.open()
    try:
        with Progress("restore") as progress:
            await unpacking.unpack(file, progress.tell)
        if kept and (count := await unpacking.forget_other_copies()):
            note(f"This node has no logs for {plural(count, 'run')} in its run history.")
        now = to_milliseconds(SystemClock().now())
        beginning = RestoreParameters(
            at=now,
            backup_at=header.at,
            cluster_id=secrets.token_hex(8),
            session_key=secrets.token_bytes(32),
            nodes=tuple(_nodes(settings, now)),
            rows_per_job=RetentionLimits().runs_per_job,
            catch_up=args.catch_up,
            paused=args.paused,
        )
        workers = sum(node.role == "worker" for node in state.nodes.values())
        restoring = Restoring(state, beginning, unpacking)
        entry = AuditEntry(
            index=header.index + 1,
            at=now,
            by=BY_RESTORE,
            address="",
            action="cluster.restore",
            subject="cluster",
        )
        await unpacking.transform(restoring, state, header, entry)
    finally:
        await unpacking.close()
    install(
        settings.data_dir,
        state,
        name=settings.name,
        address=settings.raft_address,
        index=header.index + 1,
        term=max(header.term, state.term) + 1,
    )
    return {
        "lost": restoring.lost,
        "not_launched": restoring.not_launched,
        "skipped": restoring.ticks,
        "unreported": restoring.unreported,
        "autonomous_nodes": sorted({it.node for it in state.delegations.values()}),
        "removed_workers": workers,
        "restored_at": now,
    }


def _nodes(settings: Settings, now: datetime) -> list[Node]:
    """Return the nodes that may join the restored cluster, this one first."""
    known = {peer.name: (peer.http, peer.raft) for peer in settings.peers}
    own = {settings.name: (settings.http_url, settings.raft_address)}
    return [
        Node(
            name=name,
            http=http,
            raft=raft,
            role="auto",
            up=False,
            joining=True,
            joined_at=now,
            changed_at=now,
        )
        for name, (http, raft) in {**own, **known}.items()
    ]


def _load_schedules(state: ClusterState) -> None:
    """Load time zones and libraries that the owner of the data directory may be unable to read."""
    zones = {job.spec.timezone for job in state.jobs.values()}
    zones |= {calendar.spec.timezone for calendar in state.calendars.values()}
    for zone in zones.intersection(zone_names()):
        zone_info(zone)
    for expression in {it for job in state.jobs.values() for it in job.spec.schedule}:
        with suppress(ScheduleError):  # only the loading matters here
            check_schedule(expression, "UTC")


def _print_file_check(args: argparse.Namespace, backup: Backup, reader: BackupReader) -> None:
    """Report an intact file. That is a success on any host, whatever a restore there would need."""
    secret = _host_secret(args, backup)
    unreadable = unreadable_secrets(backup.state, [secret] if secret else [])
    if args.json:
        readable = None if unreadable and not secret else not unreadable
        checks = {"checked": "file", "secrets_readable": readable}
        print_json({"file": str(args.file), **described(backup.header, reader), **checks})
        return
    echo(f"The backup {args.file} is intact. Nothing was changed.")
    print_backup(backup.header, reader)
    if unreadable and secret:
        note(
            f"warning: this host's cluster secret cannot decrypt {printable(secrets_in_backup(unreadable))}. "
            "A restore needs the secret from the time of the backup, in --old-secret-file."
        )
    unchecked = "the cluster secret, " if unreadable and not secret else ""
    note(
        f"Not checked: {unchecked}the settings, the data directory and the disk space. To check a restore, "
        "add its options, such as --replace-data or --old-secret-file."
    )


def _host_secret(args: argparse.Namespace, backup: Backup) -> bytes | None:
    """Return the secret of this host's node; None if there is none that this user can read."""
    try:
        inputs = read_inputs(args, backup)
        with inspecting(inputs.settings.data_dir):
            return inputs.configured_secret or DataDir(inputs.settings.data_dir).secret()
    except (CronCordError, OSError):
        return None


def _print_dry_run(
    args: argparse.Namespace, settings: Settings, backup: Backup, reader: BackupReader, plan: Plan
) -> None:
    header = backup.header
    if args.json:
        checks = {"checked": "restore", **_plan_fields(plan)}
        print_json({"file": str(args.file), **described(header, reader), **checks})
        return
    echo(f"The backup {args.file} is intact. Nothing was changed.")
    print_backup(header, reader)
    echo(f"It can be restored to {settings.data_dir} as {settings.name}.")
    _print_losses(header, plan)
    _print_predecessor(settings.name, backup.state.nodes.get(settings.name))
    _print_host_warnings(settings.name, backup.state, former_users(settings, backup))
    if ADOPTIONS.of(backup.state) and not args.paused:
        note(
            "If you have released a cron job or timer since the backup, add --paused. Otherwise it "
            "can run twice until its node has joined."
        )
    note("Next, stop every member of the old cluster, and run this command without --dry-run.")


def _plan_fields(plan: Plan) -> dict[str, bool]:
    return {"secrets_readable": plan.are_secrets_readable, "keeps_ca": plan.keeps_ca}


def _print_credentials(settings: Settings, header: Header, plan: Plan) -> None:
    if not plan.keeps_secret:
        where = _secret_file(settings)
        note(f"The cluster secret is in {where}. Store a copy separately from your backups.")
    if plan.keeps_ca:
        note("The cluster keeps its CA, so clients can keep their CA certificate.")
    _print_losses(header, plan)


def _print_losses(header: Header, plan: Plan) -> None:
    note(
        f"Changes made after {iso_utc(header.at)}, such as to jobs, users, tokens and secrets, are lost."
    )
    if not plan.are_secrets_readable:
        note("Secrets in the backup cannot be decrypted, so you must set them again.")
    if plan.keeps_ca or not header.encrypted_ca:
        return
    if plan.ca:
        note("The cluster uses the CA of this node, not the one in the backup.")
    else:
        note("With its new secret the cluster gets a new CA. Give clients the new CA certificate.")


def _print_result(settings: Settings, header: Header, done: dict[str, Any]) -> None:
    echo(
        f"Restored {plural(header.jobs, 'job')} to {settings.data_dir} as {settings.name}, the first "
        "node of a new cluster."
        + ("" if header.ledger else " The run history is not in this backup.")
    )
    warn_if_local(header)
    echo(
        f"Marked {plural(done['lost'], 'running run')} as lost and "
        f"{plural(done['not_launched'], 'queued run')} as skipped. Also skipped "
        f"{plural(done['skipped'], 'run')} scheduled between the backup and now."
    )
    if done["unreported"]:
        echo(
            f"Marked {plural(done['unreported'], 'unreported run')} of autonomous jobs as lost. "
            "A host that returns reports those that the old cluster had not received."
        )


def _print_predecessor(name: str, before: Node | None) -> None:
    """`before` is the node of that name in the backup."""
    if before is None:
        note(f"The backup has no node named {name}, so this node replaces none of them.")
        return
    if before.role == "worker":
        note(f"warning: {name} was a worker, and becomes a member. For another name, add --name.")
    if old_settings := own_settings(before):
        note(f"In the old cluster, {name} had these settings: {printable(old_settings)}")


def _print_host_warnings(name: str, state: ClusterState, user: FormerUsers) -> None:
    for text in (user.message, about_missing_entries(name, adopted_count(state, name))):
        if text:
            note(printable(text))


def _print_other_nodes(settings: Settings, absent: list[Node], autonomous: list[str]) -> None:
    if peers := [peer.name for peer in settings.peers if peer.name != settings.name]:
        note(f"After {settings.name}, start {', '.join(peers)}, but {rejoin_advice(settings.name)}")
    if absent:
        note("After the start, run these here. Each prints the command for the host of its node:")
    for command in join_token_commands(absent, names_users=True):
        note(f"  {printable(command)}")
    if others := [name for name in autonomous if name != settings.name]:
        note(
            f"The autonomous jobs of {join_names(others)} stay with each node until it has joined. "
            "If one will not return, stop it, then run `croncord node remove NAME`, or `croncord job "
            "reclaim JOB` for a single job."
        )


def _print_later_steps(state: ClusterState) -> None:
    if ADOPTIONS.of(state):
        note(
            "When all nodes have joined, `croncord discover list --state conflict` shows the cron "
            "jobs and timers that were adopted or released after the backup."
        )
    if state.paused:
        note("The cluster is paused until you run `croncord cluster resume`.")


def _print_first_start(args: argparse.Namespace, settings: Settings, user: FormerUsers) -> None:
    if settings.peers or unit_user(settings.data_dir) is None:
        note(
            f"Next, start {settings.name} with `croncord serve` or its service, with the same settings."
        )
        return
    command = ["croncord", "cluster", "init"]
    for name in ("config", "name", "http", "raft", "secret_file"):
        if value := getattr(args, name):
            command += [f"--{name.replace('_', '-')}", str(value)]
    if user.run_as:
        command += ["--run-as", user.run_as]
    note(f"Next, start {settings.name} as the first member:")
    note(f"  {printable(shlex.join(command))}")


def join_token_commands(nodes: Iterable[Node], *, names_users: bool = False) -> list[str]:
    """Return one shell line per node, members first. Identical ephemeral workers share one."""
    ordered = sorted(nodes, key=lambda node: (node.role == "worker", node.name))
    lines = (_command(node) + (_user_comment(node) if names_users else "") for node in ordered)
    return list(dict.fromkeys(lines))


def _user_comment(node: Node) -> str:
    is_kept = node.service_user and not node.ephemeral_seconds
    return f"  # --run-as {node.service_user}" if is_kept else ""


def _command(node: Node) -> str:
    words = ["croncord", "cluster", "join-token"]
    if node.ephemeral_seconds:
        words += ["--reusable", "--ephemeral", f"{node.ephemeral_seconds}s"]
    else:
        words += ["--name", node.name]
    if node.role != "auto":
        words += ["--role", node.role]
    if node.role == "worker":
        for label in _labels(node):
            words += ["--label", label]
    for tag in node.only_for:
        words += ["--only-for", tag]
    settings = own_settings(node)
    return shlex.join(words) + (f"  # settings: {settings}" if settings else "")


def own_settings(node: Node) -> str:
    """Return the node's settings that a join token cannot provide, in TOML notation."""
    settings = {
        "label": _labels(node) if node.role != "worker" else [],
        "max_runs": node.max_runs,
    }
    found = [f"{name} = {json.dumps(value)}" for name, value in settings.items() if value]
    return "; ".join(found if node.runs_jobs else [*found, "run_jobs = false"])


def _labels(node: Node) -> list[str]:
    return [f"{key}={value}" for key, value in sorted(node.labels.items())]
