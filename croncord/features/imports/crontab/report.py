"""Output of `croncord import cron`: parsed lines, changes and next steps."""

from collections.abc import Sequence
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.jobs.batch_save import CHANGED
from croncord.cli.output import echo, paint
from croncord.features.imports.cli_steps import TO_DO
from croncord.features.imports.crontab.conversion import ImportedLine
from croncord.features.imports.crontab.origin import Crontab
from croncord.features.imports.crontab.sync import Stale


def print_parsed_lines(items: Sequence[ImportedLine], where: str) -> None:
    """Print how each line was parsed. `where` describes where the jobs will run."""
    crontab = None
    for item in items:
        if item.crontab is not crontab:
            crontab = item.crontab
            echo(paint(fmt.printable(_heading(crontab, where)), "bold"))
        warning_text = f" ({'; '.join(item.warnings)})" if item.warnings else ""
        echo(f"  {paint(fmt.printable(item.sentence + warning_text), _colour(item))}")
        if item.spec:
            echo(f"    job {fmt.cell(item.spec.name)}")
        if item.refusal and item.refusal not in item.sentence:
            echo(paint(f"    not imported: {fmt.printable(item.refusal)}", "red"))
        if item.kept:
            echo(f"    edited in CronCord, not overwritten: {', '.join(item.kept)}")
    _print_pam_notes(items)
    if any(item.spec for item in items):
        echo("As with cron, missed runs are skipped.")
        echo("Unlike cron, CronCord treats a non-zero exit code as a failed run.")
    echo()


def _colour(item: ImportedLine) -> str:
    if item.refusal:
        return "red"
    return "yellow" if item.remarks else ""


def _print_pam_notes(items: Sequence[ImportedLine]) -> None:
    """Print each PAM note once, with the jobs that it applies to."""
    jobs = [(item.spec, item.pam.describe()) for item in items if item.spec]
    for text in dict.fromkeys(text for _, notes in jobs for text in notes):
        affected = [spec for spec, notes in jobs if text in notes]
        users = dict.fromkeys(spec.user for spec in affected)
        if len(affected) == len(jobs):
            scope = "all jobs"
        elif all(users) and len(affected) == sum(spec.user in users for spec, _ in jobs):
            scope = f"jobs of {', '.join(users)}"
        else:
            scope = ", ".join(spec.name for spec in affected)
        echo(paint(fmt.printable(f"PAM ({scope}): {text}."), "yellow"))


def _heading(crontab: Crontab, where: str) -> str:
    whose = f", the crontab of {crontab.user}" if crontab.user else ""
    text = (
        f"{crontab.path}{whose}, parsed using the rules of {crontab.cron.name}. Its jobs {where}."
    )
    if crontab.system or crontab.user:
        return text
    return f"{text} They run as the node's job user unless you pass --user NAME."


def print_stale(stale: Sequence[Stale], *, removed: bool) -> None:
    """Print the jobs whose crontab lines are gone, and whether each was deleted."""
    for job in stale:
        name = fmt.cell(job.name)
        if reason := job.doubt or job.refusal:
            echo(f"{paint('kept         ', 'yellow')} {name}: {fmt.printable(reason)}")
        elif removed:
            echo(f"{paint('deleted      ', 'green')} {name}")
        else:
            echo(
                f"{paint('kept         ', 'yellow')} {name}: its crontab line was removed; use --yes to delete the job"
            )


def print_outcome(items: Sequence[ImportedLine]) -> None:
    for item in items:
        where = f"{fmt.printable(item.crontab.path)}, line {item.number}"
        if item.refusal:
            echo(f"{paint('rejected     ', 'red')} {where}: {fmt.printable(item.refusal)}")
        elif item.spec and item.change:
            echo(f"{paint(f'{_done(item):<13}', 'green')} {fmt.cell(item.spec.name)}")


def _done(item: ImportedLine) -> str:
    assert item.change is not None
    return CHANGED.get(item.change, item.change)


def summary(items: Sequence[ImportedLine], *, done: bool) -> str:
    """Return a summary such as `3 jobs (1 created, 2 unchanged), 0 lines rejected.`."""
    imported = [item for item in items if item.spec and not item.refusal]
    changes = [item.change for item in imported if item.change]
    details = []
    if changes:
        kinds = CHANGED if done else TO_DO
        details.append(", ".join(f"{changes.count(k)} {kinds[k]}" for k in kinds if k in changes))
    if remarks := sum(bool(item.remarks) for item in imported):
        details.append(f"{remarks} with notes")
    if blocked := sum(bool(item.cannot_run) for item in imported):
        details.append(f"{blocked} cannot run")
    refused = sum(bool(item.refusal) for item in items)
    jobs = fmt.plural(len(imported), "job") + (f" ({'; '.join(details)})" if details else "")
    return f"{jobs}, {fmt.plural(refused, 'line')} rejected."


def print_next_steps(items: Sequence[ImportedLine]) -> None:
    """Print how to disable the old cron, if the import created jobs."""
    jobs = [item for item in items if item.spec and not item.refusal]
    created = [item for item in jobs if item.change == "create"]
    new = [item for item in created if not item.pam.expiry]
    if not new:
        return
    off = "`, `".join(dict.fromkeys(item.crontab.cron.switch_off for item in jobs))
    echo()
    if any(item.spec and item.spec.paused for item in new):
        echo("The jobs are paused, and cron is still active. To switch over, disable cron")
        echo(f"(`{off}`), then import again without --paused.")
    else:
        echo("Cron still runs the same commands. Remove them from the crontabs, or disable cron")
        echo(f"(`{off}`).")
    echo("Disabling cron also stops every crontab that you have not imported.")
    echo("If their host is a node, `croncord discover adopt` switches these jobs over instead,")
    echo("without losing a run. Find their entries with `croncord discover list`.")


def as_json(item: ImportedLine) -> dict[str, Any]:
    return {
        "file": item.crontab.path,
        "line": item.number,
        "cron": item.crontab.cron.name,
        "sentence": item.sentence,
        "remarks": [*item.remarks, *item.cannot_run],
        "pam": item.pam.describe() if item.spec else [],
        "setting": item.is_setting,
        "job": item.spec.name if item.spec else None,
        "schedule": list(item.spec.schedule) if item.spec else [],
        "user": item.spec.user if item.spec else None,
        "nodes": list(item.spec.target.nodes) if item.spec else [],
        "kept": list(item.kept),
        "change": item.change,
        "cannot_run": list(item.cannot_run),
        "refused": item.refusal or None,
    }


def stale_as_json(job: Stale, *, removed: bool) -> dict[str, Any]:
    """Return the JSON of a job whose line is gone, in the same shape as `as_json`."""
    details = dict.fromkeys(("file", "line", "cron", "sentence", "user"))
    change = "delete" if removed and not (job.doubt or job.refusal) else "unchanged"
    more = {
        "remarks": [job.doubt or "its crontab line was removed"],
        "setting": False,
        "job": job.name,
    }
    lists: dict[str, Any] = {"schedule": [], "nodes": [], "kept": [], "pam": [], "cannot_run": []}
    return {**details, **more, **lists, "change": change, "refused": job.refusal or None}
