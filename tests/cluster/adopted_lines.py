"""Crontab lines in the styles of real hosts, and the host on which they run.

`~~` is a directory of the line's own. `work` records everything that a program can inherit.
"""

from typing import NamedTuple


class Line(NamedTuple):
    command: str
    user: str = "app"
    settings: str = ""
    result: str = "succeeded"
    """Of its job: also `nothing_to_do` or `failed`; or `refused`, if it cannot be adopted."""
    confirm: str = ""
    """The kind of difference that its adoption must ask about."""
    is_in_spool: bool = False
    cronie: dict | None = None
    """The expectations that differ under cronie."""


NOTHING, FAILED, REFUSED = "nothing_to_do", "failed", "refused"
PASSWORD = "only-on-the-host-7"
PROGRAMS = {
    "work": """exec >>/srv/out/$CASE/facts 2>&1
printf 'argument [%s]\\n' "$@"
tr '\\0' '\\n' </proc/$$/environ | grep -v ^CRONCORD_ | sort
pwd; nice; ionice; cat /proc/self/limits /proc/self/loginuid; echo; ls /proc/self/fd
grep -E '^(Umask|Uid|Gid|Groups|SigBlk|SigIgn|Cap|NoNewPrivs)' /proc/self/status
stat -L -c %F /dev/stdin; cat""",
    "report": "/srv/bin/work; echo 3 orders are late",
    "warn": "/srv/bin/work; echo the cache is stale >&2",
    "broken": "/srv/bin/work; echo cannot connect >&2; exit 3",
    "fail": "/srv/bin/work; exit 1",
    "dump": f'[ "$PGPASSWORD" = {PASSWORD} ] && /srv/bin/work && echo rows',
    "late": "sleep 4; echo half way; /srv/bin/work",
    "server": "/srv/bin/work; sleep infinity >/dev/null 2>&1 &",
    "shop": "/srv/bin/work; echo Ran jobs by schedule.",
    "flood": "/srv/bin/work; exec yes",
    "single": "/srv/bin/work $(pgrep -cf bin/single)",
    "alone": "/srv/bin/work $(pgrep -cf bin/alone)",
}
FILES = {
    "/etc/environment": f'PATH="/ignored"\nPGPASSWORD={PASSWORD}\nREGION="eu west"\n'
    f"DATABASE_URL=postgres://shop:{PASSWORD}@db/shop\n",
    "/etc/default/locale": "LANG=C.UTF-8\nLC_TIME=C\n",
    "/etc/security/pam_env.conf": "CACHE DEFAULT=@{HOME}/cache\n",
    "/etc/security/limits.conf": "app soft nofile 700\napp hard nofile 900\napp - stack 4096\n"
    "@batch - priority 7\n@batch soft nproc 300\nsmall - fsize 64\nroot soft nofile 800\n",
    "/etc/security/access.conf": "-:barred:cron\n",
    "/srv/app/.env": "export STAGE=live\n",
    "/srv/app/app.log": "INFO started\nWARN slow\n",
    "/srv/app/held.lock": "",
}
ACCOUNTS = """
groupadd batch
mkdir /srv/home
for it in app deploy small barred locked expired stale; do useradd -l -m -b /srv/home $it; done
useradd -l -m -b /srv/home -G batch,adm -s /usr/sbin/nologin -c umask=027 etl
useradd -l -M -d /nonexistent homeless
usermod -L locked; usermod -e 1 expired; chage -d 0 stale
printf 'account required pam_access.so\\nsession optional pam_umask.so\\n' >>/etc/pam.d/cron
"""
WORK, HELD = "/srv/bin/work", "/srv/app/held.lock"
MAGENTO = '2>&1 | grep -v "Ran jobs by schedule"'

LINES = {
    # Accounts, variables and limits
    "plain": Line(WORK),
    "root": Line(f"{WORK} >/dev/null 2>&1", "root"),
    "groups": Line(f"{WORK}; mkdir ~~/made", "etl"),
    "spool": Line(f"{WORK} ~ $LOGNAME", "deploy", is_in_spool=True),
    "root-spool": Line(WORK, "root", is_in_spool=True),
    "locked": Line(WORK, "locked"),
    "expired": Line(WORK, "expired", result=REFUSED),
    "stale-password": Line(WORK, "stale", result=REFUSED),
    "barred": Line(WORK, "barred", result=FAILED),
    "unknown-user": Line(WORK, "departed", result=REFUSED),
    "homeless": Line(WORK, "homeless", "MAILTO=''", cronie={"result": FAILED}),
    "home": Line(WORK, settings="HOME=/srv/app"),
    "missing-home": Line(WORK, settings="HOME=/srv/gone\nMAILTO=''", cronie={"result": FAILED}),
    "file-size": Line("exec head -c 99999 /dev/zero >~~/large", "small", result=FAILED),
    "raised-limit": Line(f"ulimit -n 850 && {WORK}"),
    "backup": Line("/srv/bin/dump | gzip -n > ~~/shop.sql.gz"),
    "path": Line("work", settings="PATH=/srv/bin:/usr/bin:/bin"),
    "literal-path": Line(WORK, settings="PATH=$HOME/bin:/usr/bin:/bin"),
    "sbin": Line("sysctl -n kernel.ostype >~~/type", "root", result=FAILED, cronie={"result": "succeeded"}),
    "overrides": Line(WORK, settings="REGION = 'us east'\nEMPTY=\"\"\nLANG=C\nTZ=Asia/Tokyo"),
    "padded": Line(WORK, settings='PADDED=" a b "\nREMARK=a # b\nNESTED="\'a\'"'),
    "identity": Line(WORK, settings="USER=other\nLOGNAME=other\nMAILFROM=cron@example.com"),
    "bash": Line(f"source /srv/app/.env; {WORK} {{1..3}} &>~~/log", settings="SHELL=/bin/bash"),
    "bash-env": Line(WORK, settings="SHELL=/bin/bash\nBASH_ENV=/srv/app/.env"),
    "dot": Line(f". /srv/app/.env && {WORK}"),
    "login-shell": Line(f"/bin/bash -l -c 'cd /srv/app && MODE=live {WORK} --silent' >/dev/null 2>&1"),
    "priority": Line(f"umask 077; nice -n 5 ionice -c3 timeout 1h {WORK}"),
    "other-user": Line(f"/usr/sbin/runuser -u app -- {WORK}", "root"),
    # Syntax
    "directory": Line(f"cd /srv/app && {WORK} schedule:run >> /dev/null 2>&1"),
    "date": Line(r"tar -cf ~~/app-$(date -ud @0 +\%F).tar -C /srv/app app.log"),
    "cut-date": Line(f"{WORK} $(date +%F)", result=FAILED),
    "input": Line(rf"{WORK}%Dear team,%100\% of $jobs"),
    "backslashes": Line(rf"""{WORK} 'a\\b' "c\%d" x\ y `echo z`"""),
    "comment": Line(f"{WORK} $0 $# # nightly, don't remove"),
    "unicode": Line(f"{WORK} Übersicht\t'日次'"),
    "find": Line(r"touch -d @0 ~~/old ~~/old.keep; find ~~ -name old -mtime +7 -exec rm {} \;"),
    "loop": Line(f'for it in /srv/app/*.log; do {WORK} "$it"; done'),
    "bashism": Line("source /srv/app/.env", result=FAILED),
    "carriage-return": Line(f"{WORK} all\r", result=REFUSED),
    # Mail
    "report": Line("/srv/bin/report"),
    "disk": Line("""df -P /srv | awk 'NR == 2 { print "DISK FULL: " $6 }'""", "root"),
    "disk-fine": Line(r"df -P /srv | grep ' 100\%'"),
    "filter": Line("cd /srv/app && /srv/bin/report 2>&1 | grep -v late"),
    "filter-error": Line("grep ERROR /srv/gone/app.log", result=FAILED),
    "errors-only": Line("/srv/bin/warn > /dev/null"),
    "reversed": Line("/srv/bin/warn 2>&1 >> ~~/log"),
    "logged": Line("/srv/bin/report >> ~~/log 2>&1"),
    "tee": Line("/srv/bin/report | tee ~~/log"),
    "no-mail": Line("/srv/bin/report", settings='MAILTO=""'),
    "other-team": Line("/srv/bin/report", settings="MAILTO=data@example.com"),
    "two-teams": Line("/srv/bin/report", settings="MAILTO=data@example.com,ops@example.com"),
    "no-channel": Line("/srv/bin/report", settings="MAILTO=sales@example.com", confirm="mail"),
    "broken": Line("/srv/bin/broken", result=FAILED),
    "broken-pipe": Line("/srv/bin/broken | gzip -n > ~~/empty.gz", result=FAILED),
    "fallback": Line('/srv/bin/fail || echo "failed with $?"', result=FAILED),
    "sigpipe": Line("yes | head -1 > ~~/first"),
    # Pipes
    "magento": Line(f"/srv/bin/shop {MAGENTO} >> ~~/log"),
    "magento-crash": Line(f"/srv/bin/broken {MAGENTO} >> ~~/log", result=FAILED),
    "magento-mail": Line(f"/srv/bin/shop {MAGENTO}"),
    "magento-mail-crash": Line(f"/srv/bin/broken {MAGENTO}", result=FAILED),
    "magento-bash": Line(f"/srv/bin/shop {MAGENTO} >> ~~/log", settings="SHELL=/bin/bash"),
    "pipe-bash": Line("/srv/bin/broken |& tee ~~/log", settings="SHELL=/bin/bash", result=FAILED),
    "pipefail": Line(f"set -o pipefail; /srv/bin/shop {MAGENTO} >> ~~/log", settings="SHELL=/bin/bash"),
    "pipe-full-disk": Line("/srv/bin/report | tee /dev/full 2>/dev/null | cat > ~~/log", result=FAILED),
    "pipe-head": Line("/srv/bin/flood | head -1 > ~~/first"),
    "pipe-closed": Line("/srv/bin/flood | sh -c 'head -1' > ~~/first"),
    "pipe-into-work": Line(f"cat /srv/app/app.log | {WORK}"),
    "pipe-input": Line("/srv/bin/broken 2>&1 | tee ~~/log%it's%$input", result=FAILED),
    "pipe-guard": Line("cd /srv/app && [ -f app.log ] && /srv/bin/fail | cat", result=FAILED),
    "pipe-lock": Line(f"flock -n {HELD} {WORK} 2>&1 | tee ~~/log", result=NOTHING),
    "pipe-chain": Line("/srv/bin/fail | gzip -n > ~~/empty.gz && touch ~~/next", result=FAILED),
    "pipe-condition": Line("/srv/bin/report | grep -q late && echo found"),
    "pipe-server": Line("setsid /srv/bin/server | cat"),
    "pipe-counts-itself": Line("/srv/bin/alone 2>&1 | tee ~~/log"),
    # Locks and guards
    "lock-free": Line(f"flock -n ~~/lock {WORK}"),
    "lock-held": Line(f"/usr/bin/flock -n {HELD} {WORK} >> ~~/log 2>&1", result=NOTHING),
    "lock-wait": Line(f"cd /srv/app && flock -w 0 held.lock -c '{WORK}'", result=NOTHING),
    "lock-failure": Line("flock -xn ~~/lock /srv/bin/fail", result=FAILED),
    "lock-missing": Line(f"flock -n /srv/gone/lock {WORK}", result=FAILED),
    "guard-true": Line(f"[ -x {WORK} ] && {WORK}"),
    "guard-false": Line(f"cd /srv/app && [ -f import.csv ] && {WORK}", result=NOTHING),
    "guard-failure": Line("test -d /srv/app && /srv/bin/fail", result=FAILED),
    "guard-or": Line(f"test -e /srv/app/app.log || {WORK}", result=NOTHING),
    "guard-if": Line(f"if [ -s /srv/app/queue ]; then {WORK}; fi", result=NOTHING),
    "not-mounted": Line(f"mountpoint -q /srv/app && {WORK}", result=NOTHING),
    "weekday": Line(rf'[ "$(date +\%u)" = 8 ] && {WORK}', result=NOTHING),
    "grep-false": Line("grep -q ERROR /srv/app/app.log && echo found", result=NOTHING),
    "grep-true": Line("grep -q WARN /srv/app/app.log && echo found"),
    "grep-error": Line("grep -q WARN /srv/gone/app.log && echo found", result=FAILED),
    "cd-error": Line(f"cd /srv/gone && [ -f import.csv ] && {WORK}", result=FAILED),
    "check-after": Line(f"{WORK} && test -s ~~/result && echo done", result=FAILED, confirm="alerts"),
    # Processes
    "background": Line("/srv/bin/late &", settings='MAILTO=""'),
    "late-output": Line("/srv/bin/late &", cronie={"confirm": "mail"}),
    "nohup": Line("nohup /srv/bin/late >> ~~/log 2>&1 &"),
    "server": Line("setsid /srv/bin/server"),
    "watchdog": Line("pgrep -x queued >/dev/null || /srv/bin/server"),
    "own-shell": Line("pgrep -f dormantd >/dev/null || /srv/bin/server", result=NOTHING),
    "ps": Line("ps ax | grep -v grep | grep -q listenerd || /srv/bin/server listenerd"),
    "counts-itself": Line("/srv/bin/single > /dev/null 2>&1"),
    "once": Line(f"{WORK}; rm -f /etc/cron.d/once 2>/dev/null; true", confirm="self-edit"),
    "kills-group": Line(f"{WORK}; kill 0", result=FAILED),
}  # fmt: skip
