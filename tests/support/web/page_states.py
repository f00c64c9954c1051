"""Every page in every state: a table of what people do to see it, read by `page_steps`.

A line begins with an address and goes on with steps. `{live}` and its like are runs that `sample_data`
made, `{setup}` is a link for the first visit. `*` stands for the rest of a name.
"""

import re

JOB = "/jobs/nightly%20backup"
BACKFILL = f"{JOB}/backfill | fill From: 2026-01-01 | fill Until: 2026-01-03 | press Preview"
EDIT = "/jobs/crm-sync/edit | add Owner | fill Owner: ops | fill Script: echo three"
NOTIFY = "/settings/notifications"
CRONTABS = "/help | crontabs"

STATES = {
    "GET /": [
        "/",
        "/ | press Rerun: crm-sync",
        "/ | menu crm-sync",
        "/ | press Account and display settings",
        "/ | key ?",
        "/ | key Control+k | see nightly backup",
        "/ | key Control+k | type nobody is called so | see No matches",
        "/ | session ends | see Your session has expired",
        "/?tag=prod",
    ],
    "GET /problems": [
        "/problems",
        "/problems | menu crm-sync | press Details",
        "/problems?row=gone | see no longer listed",
        "/problems | awaited db1 | go /problems | see This affects db1-dump and db1-sweep",
        "/problems | awaited db1 | go /problems?row=awaited_nodes | see join-token --name db1",
    ],
    "GET /problems/acknowledge": ["/jobs/crm-sync | menu this failure | press Acknowledge with *"],
    "GET /failures": [
        "/failures",
        "/failures?acknowledged=true",
        "/failures | fail east west | go /failures | see east and west failed",
    ],
    "GET /failures/acknowledge": ["/ | menu crm-sync | press Acknowledge with *"],
    "POST /failures/rerun": [
        "/ | fail east west | go / | press Rerun 2: east and west | others rerun east | press Rerun | see Not started"
    ],
    "GET /day": ["/day"],
    "GET /schedule": ["/schedule", "/schedule?since=soon"],
    "GET /find": ["/find", "/find?q=crm", "/find?q=nothing"],
    "GET /help": ["/help"],
    "GET /docs/": ["/docs/"],
    "GET /docs/search": ["/docs/search?q=time+zone", "/docs/search?q=zzzz"],
    "GET /docs/{path}": ["/docs/start/first-job", "/docs/reference/job-fields", "/docs/cron"],
    "GET /jobs": [
        "/jobs",
        "/jobs | press Kill: by hand",
        "/jobs | menu crm-sync",
        "/jobs | press Tags",
        "/jobs | tick crm-sync",
        "/jobs?q=nothing",
        "/jobs?state=failed",
        "/jobs | as eve",
        "/jobs/new | fill Name: mistake | fill Script: true | press Save | menu | press Delete… | press Delete | see Undo",
    ],
    "GET /tags": ["/tags"],
    "GET /jobs/new": [
        "/jobs/new",
        "/jobs/new?after=crm-sync | press Add upstream job | see nightly backup",
        "/jobs/new | fill Schedule: 99 * * * * | see is not between",
        "/jobs/new | fill Add a setting: limit | see Memory limit",
        "/jobs/new | open Change",
        "/jobs/new?heartbeat=true",
        "/jobs/new | fill Script: true | press Test run | see No logs yet",
        "/jobs/new | fill Script:  | press Test run | see Test run not started",
        "/jobs/new | fill Script:  #!/bin/sh | see is not at the very start",
        "/jobs/new | add Call a URL | press Write script | see must begin with http",
        "/jobs/new | fill Name: lost? | rest | go /jobs/new | see unsaved draft",
    ],
    "GET /jobs/import": ["/jobs/import"],
    "POST /jobs/import": [
        "/jobs/import | press Preview | see No jobs imported",
        "/jobs/import | fill Content: 5 4 * * * /opt/sweep.sh | fill User: ada | press Preview | see 04:05",
        "/jobs/import | fill Content: 99 4 * * * /opt/sweep.sh | press Preview | see rejected",
        "/jobs/import | fill Content: 7 4 * * * /opt/swept.sh | press Preview | press Import selected jobs | see 1 job was imported",
    ],
    "POST /jobs/new": [
        "/jobs/new | fill Schedule: 99 * * * * | press Save",
        "/jobs/new | fill Name: by hand | fill Script: true | press Save | see already exists",
    ],
    "GET /jobs/{job}": [
        JOB,
        f"{JOB} | menu",
        f"{JOB} | press Year",
        f"{JOB}/days",
        f"{JOB}?days=90",
        f"{JOB} | press Script and settings",
        "/jobs/crm-sync",
        "/jobs/by%20hand",
        "/jobs/resting",
        "/jobs/sums",
        "/jobs/disk%20check | see Results by node",
        "/jobs/report%20of%20the%20day",
        "/jobs/missing",
        "/ | deleted gone | go /jobs/gone | see Job gone was deleted",
        "/ | source held | go /jobs/held-drifted?tab=settings | see Differences from the repository",
        f"{CRONTABS} | go /discover/adopt?all=1&q=rotate | press Adopt 2 entries | handover | press rotate-n1 | see Adopted",
    ],
    "GET /jobs/{job}/delete": [
        f"{JOB}/delete",
        "/jobs/stock/delete | see Other jobs depend on stock",
        f"{CRONTABS} | go /discover/adopt?all=1&q=rotate | press Adopt 2 entries | handover | go /jobs/rotate-n1/delete | see Nothing will run",
    ],
    "GET /jobs/{job}/pause": [f"{JOB}/pause", f"{JOB}/pause | tick End time or other duration"],
    "GET /jobs/{job}/mute": [f"{JOB}/mute"],
    "GET /jobs/{job}/edit": [
        f"{JOB}/edit",
        "/jobs/resting/edit | open Add parameter 6",
        "/jobs/crm-sync/edit?version=1",
    ],
    "POST /jobs/{job}/edit/review": [f"{EDIT} | fill Schedule: 0 3 * * * | press Review changes"],
    "POST /jobs/{job}/edit/form": [f"{EDIT} | press Review changes | press Back to the form"],
    "GET /jobs/{job}/versions/{version}": [
        f"{JOB}/versions/1",
        "/jobs/crm-sync/versions/1",
        "/jobs/crm-sync/versions/2?from=1",
        "/ | source held | go /jobs/held-drifted/versions/1 | press Restore this version | see Override reason",
    ],
    "POST /jobs/{job}/edit": [
        f"{EDIT} | add Description | fill Description: mine | others save crm-sync | press Save | see Conflicting changes",
        "/ | source held | go /jobs/held-job/edit | add Owner | fill Owner: ops | press Save | see Not saved",
    ],
    "GET /jobs/{job}/run": [
        f"{JOB}/run",
        "/jobs/resting/run",
        "/jobs/restore/run?run={asked}",
        "/jobs/stock/run?continue={flow}",
    ],
    "POST /jobs/{job}/run": [
        "/jobs/resting/run | choose Node: n3 | press Run",
        "/jobs/resting/run | fill DAYS: 1,500 | press Run | see could be 1500 or 1.500",
        "/jobs/resting/run | fill Start time: 2020-01-31T22:00 | press Run | see is in the past",
    ],
    "GET /jobs/{job}/backfill": [
        f"{JOB}/backfill",
        "/jobs/sums/backfill",
        f"{BACKFILL} | press Start backfill | press Cancel backfill: *",
    ],
    "GET /jobs/{job}/backfill/preview": [BACKFILL, f"{JOB}/backfill/preview?since=soon"],
    "GET /jobs/{job}/addresses": [f"{JOB}/addresses"],
    "POST /jobs/{job}/addresses": [
        f"{JOB}/addresses | fill Name: gitlab | press Create URL | see Copy the URL now",
        f"{JOB}/addresses | fill Name: host | choose Type: Ping URL (reports external runs) | press Create URL | see $?",
        f"{JOB}/addresses | fill Name:   | press Create URL",
    ],
    "GET /jobs/{job}/days/{date}": [f"{JOB}/days/2026-03-29"],
    "GET /jobs/{job}/why": [f"{JOB}/why", f"{JOB}/why?at=2026-03-29T02:30", f"{JOB}/why?at=soon"],
    "POST /jobs/bulk/edit": [
        "/jobs | tick Select all | press Edit… | fill Timeout: soon | press Preview changes | see not a valid duration",
        "/jobs | tick Select all | press Edit… | fill Add tags: team-a | press Preview changes | see Nothing is saved yet",
        "/jobs?q=crm-sync | tick Select all | press Edit… | fill Retries: 7 | press Preview changes | others save crm-sync | press Change * | see edited after the preview",
    ],
    "POST /jobs/bulk/export": ["/jobs | force Export | see No jobs selected"],
    "POST /jobs/bulk/delete": [
        "/jobs | force Delete…",
        "/jobs | tick Select all | press Delete…",
        "/jobs | tick Select all | press Delete… | fill Type: 1 | press Delete *",
        "/jobs?q=stock | tick stock | press Delete… | see No job was deleted",
    ],
    "GET /deleted-jobs": [
        "/deleted-jobs",
        "/ | deleted one two | go /deleted-jobs | menu 2 jobs | press Purge all…",
    ],
    "GET /deleted-jobs/{deleted_job}": [
        "/ | deleted single | go /deleted-jobs/single",
        "/ | deleted reused | fail reused | go /deleted-jobs/reused | see New name",
    ],
    "POST /deleted-jobs/restore": [
        "/ | deleted free taken three | fail taken | go /deleted-jobs | press Restore all: 3 jobs | see Restore 2 other jobs"
    ],
    "POST /jobs/bulk/{action}": [
        "/day | press Spread *",
        "/jobs?tag=team-a | tick Select all | press Pause… | press Pause 3 jobs",
    ],
    "GET /sources": ["/sources", "/ | source held | go /sources | see Held"],
    "GET /new-source": ["/sources | press Add source"],
    "GET /sources/{source}": [
        "/ | source held | go /sources/held | see - delete held-old",
        "/sources/held | press Confirm commit",
        "/ | source failed | go /sources/failed | see jobs/failed-job.toml:3",
    ],
    "GET /sources/{source}/edit": ["/ | source held | go /sources/held | press Edit"],
    "GET /discover": [
        "/discover",
        f"{CRONTABS} | tick rotate | see The list is incomplete",
        f"{CRONTABS} | press 2 nodes | see Nodes with this entry",
        f"{CRONTABS} | go /discover?node=n1&system=true | see package e2fsprogs",
        f"{CRONTABS} | fill Search entries: nothing | press Search | see may have matching entries",
    ],
    "GET /discover/{action}": [
        f"{CRONTABS} | press Adopt all… | see Puppet manages",
        f"{CRONTABS} | go /discover/adopt?host=n1 | see Cannot be adopted",
        "/discover/release | see Nothing to release",
    ],
    "POST /discover/{action}": [
        f"{CRONTABS} | press Adopt 2… | fill Tags: {'x' * 129} | press Adopt 2 entries | see at most 50 tags"
    ],
    "GET /discover/changes": [
        f"{CRONTABS} | go /discover/adopt?all=1&q=e2scrub&system=true | press Adopt 1 entry | handover | reschedule @daily | go /discover/changes?job=e2scrub | see is now @daily",
    ],
    "POST /discover/changes": [
        "/discover/changes?job=e2scrub | reschedule @weekly | press Keep the job | see has changed again",
    ],
    "GET /discover/requests/{request}": [
        f"{CRONTABS} | press Adopt 2… | press Adopt 2 entries | see 0 of 2 finished",
        f"{CRONTABS} | press Adopt all… | press Adopt 2 entries | handover | see 1 entry adopted, 1 failed",
        "/discover/requests/unknown",
    ],
    "POST /jobs/{job}/resume": [
        f"{CRONTABS} | go /discover/adopt?all=1&q=vacuum | press Adopt 1 entry | handover | go /jobs/vacuum | press Release… | press Release 1 entry | handover | press vacuum | press Resume | see will run twice"
    ],
    "GET /calendars": ["/calendars", "/calendars | as eve"],
    "GET /calendars/new": ["/calendars/new"],
    "POST /calendars/new": [
        "/calendars/new | fill Name: a | fill Dates: soon | open Import from an iCalendar file or URL | fill Calendar URL: x | press Save",
        "/calendars/new | fill Name: a | fill Dates: 12-25 | press Preview | see 25 Dec",
    ],
    "GET /calendar/{name}": [
        "/calendar/office?month=2026-12 | see 22:00 – 24:00",
        "/calendar/freeze?month=2027-01 | see Cannot fetch the calendar from",
        "/calendar/office | menu | press Delete",
        "/calendar/gone",
    ],
    "GET /calendar/{name}/edit": ["/calendar/office | press Edit", "/calendar/freeze | press Edit"],
    "GET /runs": ["/runs", "/runs?state=killed&node=n2"],
    "GET /runs/{run}": [
        "/runs/{live}",
        "/runs/{live} | press Kill",
        "/runs/{waiting}",
        "/runs/{dying}",
        "/runs/{killed}",
        "/runs/{retried}",
        "/runs/{retried}?attempt=1",
        "/runs/{failed}",
        "/runs/{failed}?find=disk",
        "/runs/{failed}?find=nothing",
        "/runs/{timed_out}",
        "/runs/{lost}",
        "/runs/{lost} | press Close run",
        "/runs/{skipped}",
        "/runs/{missed}",
        "/runs/{flow}",
        "/runs/{asked}",
        "/runs/{asked} | press Reject",
        "/runs/{held} | see Not met",
        "/runs/{asked} | as eve | go /runs/{asked} | see must approve the run",
    ],
    "GET /workflows": ["/workflows", "/workflows?q=nothing&tag=prod"],
    "GET /workflows/new": [
        "/workflows/new",
        "/workflows/new | fill First job: nothing | press Open graph | see not found",
    ],
    "GET /workflows/{job}": [
        "/workflows/stock | tick Select sums",
        "/workflows/stock?tab=runs",
        "/workflows/resting",
    ],
    "GET /flows/{flow}": [
        "/flows/{flow}",
        "/flows/{flow} | press Rerun: stock | see Rerunning stock",
    ],
    "GET /logs": ["/logs", "/logs?q=ok", "/logs?q=nothing&since=7d", "/logs?q=(&regex=true"],
    "GET /nodes": [
        "/nodes",
        "/nodes | menu n2 | press Remove: n2",
        "/nodes?q=n | press Drain all",
        "/nodes?group=version",
        "/nodes?label=rack",
        "/nodes | worker w1 | go /nodes | see Labels waiting for acceptance",
        "/nodes | worker w1 | go /nodes | press Accept labels: w1",
        "/nodes | awaited db1 | go /nodes | see join-token --name db1",
        "/nodes | awaited db1 | go /nodes | menu db1 | press Remove: db1",
    ],
    "GET /nodes/{name}/secrets": [
        "/nodes | menu n2 | press Remove: n2 | press Secrets that n2 has received"
    ],
    "GET /cluster": [
        "/cluster",
        "/cluster | menu",
        "/cluster | awaited db1 | go /cluster | see db1 has not returned",
        "/cluster | level 7 | go /cluster | see Upgrade in progress | level 8",
    ],
    "GET /cluster/pause": ["/cluster/pause"],
    "GET /cluster/join-token": ["/cluster/join-token"],
    "POST /cluster/join-token": ["/cluster | press Add node | press Show join command"],
    "GET /cluster/drill": [
        "/cluster/drill",
        "/cluster/drill | press Transfer",
        "/cluster/drill | press Freeze",
        "/cluster/drill?since=2026-01-01T00:00:00Z&from=n2&term=3",
        "/ | as eve | go /cluster/drill",
    ],
    "POST /cluster/drill/freeze": ["/cluster/drill | press Freeze | press Freeze"],
    "GET /audit": ["/audit", "/audit?by=nobody", "/audit?since=soon"],
    "GET /views": ["/views?listing=jobs&query=state%3Dfailed", "/views?listing=runs"],
    "POST /views": ["/views?listing=jobs&query=state%3Dfailed | fill Name:   | press Save"],
    "GET /settings": ["/settings"],
    "GET /settings/account": ["/settings/account"],
    "GET /settings/retention": ["/settings/retention"],
    "GET /settings/label-limits": ["/settings/label-limits"],
    "GET /settings/new-user": ["/settings/new-user"],
    "GET /settings/new-token": [
        "/settings/new-token",
        "/settings/new-token?user=eve",
        "/ | as eve | go /settings/new-token",
    ],
    "GET /settings/new-secret": ["/settings/new-secret"],
    "GET /settings/users": [
        "/settings/users",
        "/settings/users | menu eve | press Remove: eve",
        "/settings/users | menu | press Sign out all users",
    ],
    "GET /settings/tokens": [
        "/settings/tokens",
        "/settings/tokens | menu a operator | press Rotate: a operator",
        "/settings/tokens | menu a operator | press Revoke: a operator",
    ],
    "GET /settings/secrets": [
        "/settings/secrets",
        "/settings/secrets | menu DB_PASSWORD | press Delete: DB_PASSWORD",
    ],
    "POST /settings/password": [
        "/settings/account | fill Current password: wrong | fill New password: long enough | fill Confirm new password: not the same | press Change password"
    ],
    "POST /settings/users": [
        "/settings/new-user | fill Username: eve | fill Password: long enough | press Add user"
    ],
    "GET /settings/users/{name}": ["/settings/users | press eve"],
    "POST /settings/users/{name}": ["/settings/users/eve | tick Selected jobs | press Save"],
    "POST /settings/tokens": [
        "/settings/new-token | fill Name: nagios | press Create token",
        "/settings/new-token | fill Name: x | tick Selected jobs | press Create token",
    ],
    "POST /settings/tokens/{id}/rotate": [
        "/settings/tokens | menu a operator | press Rotate: a operator | press Rotate"
    ],
    "POST /settings/secrets/{name}/check": [
        "/settings/secrets | menu DB_PASSWORD | press Check: DB_PASSWORD"
    ],
    "POST /settings/secrets": [
        "/settings/new-secret | fill Name: not a name | fill Value: x | press Save secret"
    ],
    "POST /settings/retention": [
        "/settings/retention | fill Days to keep: many | press Save retention"
    ],
    "POST /settings/label-limits": [
        "/settings/label-limits | fill Limits: gpu many | press Save limits"
    ],
    "GET /settings/notifications": [NOTIFY, f"{NOTIFY} | menu chat | press Delete: chat"],
    "GET /settings/notifications/channels": [
        f"{NOTIFY}/channels",
        f"{NOTIFY} | menu chat | press Edit: chat",
    ],
    "GET /settings/notifications/routes": [f"{NOTIFY}/routes"],
    "POST /settings/notifications/routes": [
        f"{NOTIFY}/routes | fill Tag: unused | press Save | see No job has the tag"
    ],
    "POST /settings/notifications": [
        f"{NOTIFY} | open Mail server | fill Port: 99999999 | press Save settings"
    ],
    "POST /settings/notifications/channels": [
        f"{NOTIFY}/channels | press Email | fill Name: mail | fill Email addresses: nobody | press Save"
    ],
    "GET /login": ["/ | session ends | go /login"],
    "POST /login": [
        "/ | session ends | go /login | fill Username: ada | fill Password: x | press Sign in",
        "/jobs/new | fill Name: kept | session ends | press Save | fill Username: ada | fill Password: correct horse battery | press Sign in",
    ],
    "GET /login/oidc": ["/ | session ends | go /login/oidc"],
    "GET /login/oidc/callback": ["/ | session ends | go /login/oidc/callback?error=denied"],
    "GET /setup": ["/setup?token={setup}", "/setup?token=old"],
    "POST /setup": [
        "/setup?token={setup} | fill Username: zoe | fill Password: short | press Create account"
    ],
}
"""By the route that answers with the page. The first line of a GET route is the page as it is mostly seen."""

NO_PAGES = {
    "GET /static/{hash}/{name}",
    "GET /favicon.ico",
    "GET /docs",
    "GET /pulse",
    "GET /live",
    "GET /jobs/preview",
    "GET /jobs/{job}/export",
    "GET /jobs/{job}/days",
    "GET /suggestions",
    "GET /runs/{run}/output",
    "GET /runs/{run}/tail",
    "GET /jobs/bulk/{action}",
    "GET /jobs/{job}/edit/{step}",
}
"""Assets, parts of pages, and addresses that lead on to a page."""

PAGES = [
    lines[0]
    for route, lines in STATES.items()
    if route.startswith("GET") and not re.search("[|{]|^/docs", lines[0])
]
"""The address of each page that needs a sign-in, and no more than a job named `nightly backup`."""
