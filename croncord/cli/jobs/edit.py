"""`croncord job create` and `edit`: define a job with options or in the user's editor."""

import argparse
import os
import shlex
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from croncord.cli import errors
from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.bulk import add_bulk_options, is_bulk
from croncord.cli.jobs.changes import (
    add_list_options,
    apply_list_changes,
    describe_changes,
    inherited_lists,
    list_changes,
)
from croncord.cli.jobs.checks import get_job
from croncord.cli.jobs.managed import add_override_option
from croncord.cli.jobs.options import add_field_options, fields_of, replace_code
from croncord.cli.jobs.printing import has_other_timing, print_saved
from croncord.cli.node_url import require_node_url
from croncord.cli.output import ask, can_ask, echo, note
from croncord.cli.parser import Verbs, add_alias, add_verb
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.fields import write_fields, write_sparse
from croncord.domain.jobs.container_rules import has_image
from croncord.domain.source_model import managed_message
from croncord.errors import ConfigError, CronCordError, JobManaged
from croncord.operations import jobs as ops
from croncord.text.files import read_text


class Draft:
    """A temporary file that the user edits until its content is accepted."""

    def __init__(self, text: str, *, suffix: str) -> None:
        self._original = text
        handle, name = tempfile.mkstemp(prefix="croncord-", suffix=suffix)
        os.close(handle)
        self.path = Path(name)
        """Shown to the user if the edits are not accepted."""
        self.path.write_text(text, "utf-8")

    def edit(self) -> str | None:
        """Open the editor and return the text; None if it is unchanged or empty.

        Raises ConfigError if the editor cannot start or fails.
        """
        editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or "vi"
        try:
            command = [*shlex.split(editor), str(self.path)]
            # The user's own editor command, split into arguments and run without a shell.
            status = subprocess.run(command, check=False).returncode  # noqa: S603
        except (OSError, ValueError) as e:
            raise ConfigError(
                f"cannot start the editor {editor!r}: {e}",
                hint="Set the EDITOR environment variable.",
            ) from e
        if status != 0:
            raise ConfigError(
                f"the editor {editor!r} failed with exit code {status}; nothing was changed"
            )
        text = read_text(self.path)
        return text if text.strip() and text != self._original else None

    def discard(self) -> None:
        self.path.unlink(missing_ok=True)


_HEADER = """\
# Save and close this file to update the job. To cancel, leave it unchanged or empty it.
# Omitted fields are reset to their defaults.
"""


def add_verbs(verbs: Verbs[Any]) -> None:
    create = add_verb(
        verbs,
        "create",
        connected(create_job),
        "create a job",
        example=(
            "croncord job create backup --schedule '0 3 * * *' --command 'pg_dump shop > /srv/shop.sql'\n"
            "croncord job create sweep --schedule '30 2 * * *' --tz Europe/Berlin --script sweep.sh\n"
            "echo 'df -h' | croncord job create disk --schedule '@every 10m' --script -\n"
            "croncord job create report --image registry.example.com/report:1.4 --command 'report -v'\n"
            "croncord job create dump --heartbeat --schedule '0 3 * * *' --ping-grace 30m"
        ),
    )
    create.usage = "%(prog)s NAME (--command COMMAND | --script FILE | --image IMAGE | --heartbeat) [OPTION...]"
    create.add_argument("name", metavar="NAME", help="job name")
    add_field_options(create, new=True)
    add_alias(verbs, "add", of="create")
    edit = add_verb(
        verbs,
        "edit",
        connected(edit_job),
        "update the fields that you pass as options; without options, open the job in $EDITOR",
        example=(
            "croncord job edit backup\n"
            "croncord job edit backup --schedule '0 4 * * *' --timeout 1h --script backup.sh\n"
            "croncord job edit backup --command 'pg_dump -Fc shop > /srv/shop.dump'\n"
            "croncord job edit backup --add-tag prod --remove-tag staging\n"
            "croncord job edit --with-tag billing --timeout 30m --dry-run"
        ),
    )
    edit.usage = "%(prog)s (NAME... | --with-tag TAG) [OPTION...]"
    add_bulk_options(edit, sets_tags=True)
    edit.add_argument(
        "--name",
        dest="new_name",
        metavar="NEW",
        help="rename the job; it keeps its run history, webhooks and downstream jobs",
    )
    add_override_option(edit)
    add_field_options(edit, new=False)
    add_list_options(edit)
    add_alias(verbs, "update", of="edit")


async def create_job(client: Transport, args: argparse.Namespace) -> None:
    fields = {"name": args.name, **fields_of(args)}
    replace_code(fields, {}, args.command)
    if "script" not in fields and not has_image(fields):
        raise ConfigError(
            "--command or --script is required",
            hint="Add `--command 'COMMAND'` for a command line, or `--script FILE` for a script.",
        )
    if fields.get("heartbeat"):
        await require_node_url(client, args, "Omit --url: this command prints the job's ping URL.")
    job = await client.call(ops.CREATE_JOB, ops.JobFields(body=fields))
    url = await _create_ping_url(client, job.value) if job.value.heartbeat else ""
    if url:
        job = Reply({**job.json, "ping_url": url}, ops.JobAnswer)
    await print_saved(client, job, "Created", as_json=args.json, has_new_schedule=True)
    if url and not args.json:
        echo(f"Its ping URL will not be shown again:\n  {url}")
        echo("On the host that runs the job, report each exit code:")
        echo(
            f'  YOUR_COMMAND; curl -fsSL --max-redirs 0 --max-time 10 --retry 3 --retry-all-errors -X POST "{url}/$?"'
        )


async def _create_ping_url(client: Transport, job: ops.JobAnswer) -> str:
    from croncord.operations import webhooks  # noqa: PLC0415  # slow to import

    wanted = webhooks.WebhookDefinition(job=job.id, body={"name": job.name, "purpose": "report"})
    try:
        return (await client.call(webhooks.CREATE_WEBHOOK, wanted)).value.url
    except CronCordError:
        note(
            "The job was created without a ping URL. To add one: "
            f"croncord webhook create {fmt.printable(shlex.quote(job.name))} ping --report"
        )
        raise


async def edit_job(client: Transport, args: argparse.Namespace) -> int:
    """Change a job. Variables and labels given as options are added, lists are replaced."""
    if is_bulk(args):
        from croncord.cli.jobs.bulk_edit import edit_jobs  # noqa: PLC0415  # slow to import

        return await edit_jobs(client, args)
    fields = fields_of(args)
    changes = list_changes(args)
    if args.new_name is not None:
        fields["name"] = args.new_name
    if args.command is None and "script" not in fields:
        hint = "To make the job call a URL, use --command 'curl -fsSL --max-redirs 0 URL'."
        await require_node_url(client, args, hint)
    job = await get_job(client, args.jobs[0])
    inherited = (await inherited_lists(client, args, [job.json]))[job.value.id]
    for remark in apply_list_changes(fields, job.json, changes, inherited):
        note(remark)
    replace_code(fields, job.json, args.command)
    changed: Reply[ops.JobAnswer] | None
    if fields:
        # The new lists were computed from this version, so a concurrent edit must not be overwritten.
        version = job.value.version if changes else None
        update = ops.JobUpdate(job=job.value.id, body=fields, override=args.override)
        changed = await client.call(ops.PATCH_JOB, update, if_match=version)
    else:
        changed = await _edit_in_editor(client, job, args.override)
    if changed is None:
        note("Nothing was changed.")
        return 0
    is_saved = changed.value.version != job.value.version
    await print_saved(
        client,
        changed,
        "Updated" if is_saved else "No changes to",
        as_json=args.json,
        has_new_schedule=has_other_timing(job, changed),
    )
    if is_saved and not args.json:
        lines = list(describe_changes(job.json, changed.json, inherited))
        for line in lines or ["no field changed"]:
            echo(f"  {line}")
    if args.command is not None and "\n" in job.value.script.strip() and "script" in fields:
        undo = f"croncord job restore {shlex.quote(changed.value.name)} {job.value.version}"
        note(f"note: --command replaced a script of several lines. To undo: {fmt.printable(undo)}")
    return 0


async def _edit_in_editor(
    client: Transport, reply: Reply[ops.JobAnswer], override: str
) -> Reply[ops.JobAnswer] | None:
    """Open the editor until the job is accepted or the user quits. None if nothing changed."""
    # These are slow to import, and only the editor needs them.
    from croncord.domain.jobs.validation import READ_ONLY, read_job  # noqa: PLC0415
    from croncord.jobfiles import toml_writer  # noqa: PLC0415

    job = reply.value
    if job.managed_by and not override:  # before the user has typed anything
        raise JobManaged(
            managed_message(job.name, job.managed_by.source, job.managed_by.file),
            hint="Change the job in the repository, or add `--override REASON`.",
        )
    editable = {k: v for k, v in reply.json.items() if k not in READ_ONLY}
    draft = Draft(_HEADER + toml_writer.table(write_fields(read_job(editable))), suffix=".toml")
    while True:
        try:
            text = draft.edit()
            changed = await _save(client, job, _read(text), override) if text else None
        except CronCordError as e:
            if not can_ask():
                note(f"Your edits are saved in {draft.path}.")
                raise
            errors.report(e)
            if not ask("Edit again?"):
                note(f"Your edits are saved in {draft.path}.")
                return None
        else:
            draft.discard()
            return changed


async def _save(
    client: Transport, job: ops.JobAnswer, fields: dict[str, Any], override: str
) -> Reply[ops.JobAnswer]:
    """Replace the job that was opened in the editor. It may have been paused or resumed since."""
    if fields["paused"] == job.paused:
        now = (await get_job(client, job.id)).value
        fields |= {"paused": now.paused, "state": now.state}
    else:
        fields["state"] = job.state
    if job.autonomous:
        fields.setdefault("autonomous", False)
    # Address the job by ID, so that its name can change too.
    update = ops.JobUpdate(job=job.id, body=fields, override=override)
    return await client.call(ops.PUT_JOB, update, if_match=job.version)


def _read(text: str) -> dict[str, Any]:
    from croncord.domain.jobs.validation import read_job  # noqa: PLC0415
    from croncord.jobfiles.formats import parse  # noqa: PLC0415

    try:
        fields = parse(text, "TOML")
    except ValueError as e:
        raise ConfigError(f"invalid TOML: {e}") from e
    return write_sparse(read_job(fields))
