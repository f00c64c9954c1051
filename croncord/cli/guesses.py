"""The words that users bring from other tools, and what they mean in CronCord."""

from collections.abc import Mapping
from typing import Final

NOUNS: Final = {
    "status": "health ps top info overview summary stat state",
    "job": "task cronjob cron",
    "run": "execution",
    "problem": "alert incident issue error",
    "node": "host machine server member worker agent peer",
    "notification": "channel alert notify",
    "workflow": "dag pipeline",
    "webhook": "address",
    "token": "apikey api-key key",
    "user": "account",
    "discover": "scan",
    "doctor": "check diagnose troubleshoot",
    "serve": "start server daemon agent up",
    "setup-link": "login ui web gui dashboard open",
}
"""Top-level commands. A guess that stands in two rows gets the first whose command fits."""
VERBS: Final = {
    "show": "get describe inspect info status view details cat",
    "status": "show info health list",
    "list": "ls status all get show history ps",
    "create": "add new make generate",
    "add": "create new",
    "set": "create add new edit update put",
    "edit": "update modify change set",
    "delete": "remove rm del",
    "remove": "delete rm del",
    "revoke": "delete remove rm withdraw",
    "restore": "undelete undo rollback",
    "run": "start trigger exec execute run-now",
    "try": "test",
    "kill": "stop cancel abort terminate",
    "logs": "output tail",
    "artifacts": "files",
    "workflow": "flow",
    "reject": "refuse",
    "history": "executions results",
    "why": "explain debug diagnose",
    "rerun": "retry restart",
    "pause": "disable suspend",
    "mute": "snooze silence",
    "resume": "enable unpause",
    "drain": "cordon pause disable",
    "undrain": "uncordon resume enable",
    "plan": "diff validate check",
    "apply": "import",
    "acknowledge": "ack dismiss resolve clear",
    "search": "grep find",
    "preview": "next check test validate explain show",
    "password": "passwd set-password reset-password",
    "cron": "crontab",
    "systemd": "timer timers",
    "succeeded": "success successful ok",
    "failed": "failure error",
    "pending": "queued waiting",
}
"""Subcommands and the choices of options."""
OPTIONS: Final = {
    "schedule": "s crontab expr expression when",
    "command": "c cmd exec run",
    "script": "file script-file",
    "tz": "timezone time-zone zone",
    "timeout": "max-time time-limit max-duration",
    "retries": "retry attempts max-retries",
    "env": "e var variable",
    "user": "u run-as",
    "node": "host hostname server",
    "working-directory": "cwd dir directory workdir chdir",
    "memory-bytes": "memory memory-limit max-memory",
    "cpu-percent": "cpu-limit",
    "overlap": "concurrency concurrency-policy",
    "after": "depends-on needs",
    "paused": "disabled disable suspend",
    "param": "p parameter",
    "follow": "f watch logs",
    "tail": "n lines last",
    "limit": "n count last",
    "state": "status",
    "with-tag": "selector",
    "for": "duration",
    "to": "email recipient",
    "address": "webhook webhook-url",
    "no-quorum-alarm": "no-quorum no-no-quorum",
    "yes": "y f force",
    "version": "v",
}
PHRASES: Final = {
    "job list": "crontab -l, job schedules, schedule list, job next, next",
    "job list --state failed": "job list --failed, job list --failing, job failed",
    "job list --state paused": "job list --paused",
    "job list --state running": "job list --running, job running",
    "job edit": "crontab -e, job reschedule, reschedule, job schedule",
    "job edit {} --name": "job rename, rename",
    "job show": "status, job next, next",
    "job why": "doctor",
    "job create": "schedule add, schedule create",
    "job logs": "log",
    "job apply -f": "job apply, apply",
    "job plan -f": "job plan, plan",
    "job show --script": "job script",
    "run list": "history, runs",
    "run list --state running": "running, run list --running, run list --active",
    "problem list": "failed, failing",
    "schedule preview": "next, preview, schedule",
    "import cron": "crontab import, cron import, import, migrate, crontab",
    "discover list": "crontab list",
    "discover adopt": "adopt",
    "node list": "cluster nodes, cluster members",
    "node drain": "drain",
    "cluster join-token": "node add, node create, node join, cluster add, cluster add-node, "
    "cluster token, cluster join",
    "cluster init": "init, cluster create",
    "cluster backup": "backup create, backup now, backup",
    "cluster restore": "backup restore",
    "join": "cluster join, node join",
    "notification channels": "channel list, channel ls, notification channel list, channel",
    "notification set-channel": "notification channel add, notification channel create, "
    "notification add, notification create, notification add-channel, notification set",
    "notification delete-channel": "notification delete, notification remove, notification rm",
    "notification test": "notification channel test",
}
"""Command lines, each with the beginnings that stand for it.

The other arguments follow, except that the first one takes the place of `{}`.
"""
ADVICE: Final = {
    "stop, shutdown, down": "To stop a node, run `systemctl stop croncord`, or press Ctrl+C where "
    "`croncord serve` runs. To stop a job's run, use `croncord job kill NAME`.",
    "restart, reload": "To restart a node, run `systemctl restart croncord`. "
    "To start a job, use `croncord job run NAME`.",
    "pause, disable": "To pause one job, use `croncord job pause NAME`. "
    "To pause all scheduling, run `croncord cluster pause`.",
    "upgrade, update, cluster upgrade": "Install the new package on one node at a time: "
    "`apt install ./croncord_VERSION.deb`.",
    "config*, settings": "The settings of a packaged node are in /etc/croncord/croncord.toml. "
    "`croncord serve --help-all` describes them.",
    "backups, backup list, backup ls, backup status": "`croncord doctor` reports the newest automatic "
    "backup. To create one now, run `croncord cluster backup FILE`.",
    "job copy *, job clone *, job duplicate *": "Run `croncord job export NAME > job.toml`, change the name "
    "in the file, and run `croncord job apply -f job.toml`.",
    "alert* add *--job*, notif* add *--job*, channel* add *--job*": "Create a channel, as with "
    "`croncord notification set-channel ops webhook`. Then run `croncord job edit NAME --add-notify-channel ops`.",
    "secret get *, secret show *": "A secret's value cannot be read back. "
    "`croncord secret list` shows the names.",
}
"""Patterns of whole command lines for which no single command is the answer."""


def meanings(word: str, table: Mapping[str, str]) -> list[str]:
    """Return the keys of a table whose row has the word."""
    return [name for name, guesses in table.items() if word.lower() in guesses.split()]
