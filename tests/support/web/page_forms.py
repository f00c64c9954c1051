"""Every form of the pages, as lines for `page_steps`: sent by somebody without scripts, in this order.

Each ends with what the page says then.
"""

from croncord.domain.feature_level import LEVEL

SETTINGS, NOTIFY = "/settings", "/settings/notifications"
CHANNEL = (
    "press Add channel | press Webhook | fill Name: ops | fill URL: https://hooks.example.com/x"
)

FORMS = {
    "POST /setup": "/setup?token={setup} | fill Username: zoe | fill Password: correct horse battery | press Create account | see Welcome, zoe",
    "POST /logout": "/ | press Account and display settings | press Sign out | see You are signed out",
    "POST /login": "/login | fill Username: ada | fill Password: correct horse battery | press Sign in | see Last and next 12 hours",
    "POST /preferences": "/jobs | press Account and display settings | press UTC | see Times in UTC",
    # A job and its runs
    "POST /jobs/new": "/jobs | press New job | fill Name: plain | fill Schedule: @manual | upload Or upload: #!/bin/sh / echo from a file | press Save | see 2 Windows line endings (CRLF) in plain.sh were converted to LF.",
    "POST /jobs/import": "/jobs | press Import | fill Content: 5 4 * * * /opt/sweep.sh | press Preview | see Nothing has been imported yet. | press Import selected jobs | see 1 job was imported",
    "POST /jobs/check": "/jobs/new | fill Name: plain | press Validate | see job 'plain' already exists",
    "POST /jobs/try": "/jobs/new | fill Script: echo tried | press Test run | see The test run has started",
    "POST /jobs/{job}/edit/review": "/jobs/plain/edit | open Description and tags | fill Owner: ops | press Review changes | see Your changes are not saved yet.",
    "POST /jobs/{job}/edit/form": "/jobs/plain/edit | open Description and tags | fill Owner: ops | press Review changes | press Back to the form | see Edit plain",
    "POST /jobs/{job}/edit": "/jobs/plain/edit | open Description and tags | fill Owner: ops | press Save | see Saved as version 2.",
    "POST /jobs/{job}/versions/{version}/restore": "/jobs/plain/versions/1 | press Restore this version | see version 3",
    "POST /jobs/{job}/run": "/jobs/plain | press Run with… | choose Node: n1 | press Run | see manually by ada",
    "POST /runs/{run}/kill": "/jobs | press Kill: by hand | press Kill | see Kill requested",
    "POST /runs/{run}/rerun": "/runs/{failed} | press Run again | see New run created. | press Cancel run | press Cancel run | see Killed",
    "POST /runs/{run}/continue": "/jobs/plain/edit | open Workflows and scheduling | open Dependencies | fill Depends on: crm-sync | press Save | go /runs/{failed} | press Retry from here | see Retrying crm-sync. Its downstream jobs will run next.",
    "POST /workflows/{job}/run": "/workflows/plain | press Run workflow | see 0 of 2 steps succeeded",
    "POST /runs/{run}/release": "/jobs/new | fill Name: held | fill Script: true | open Workflows and scheduling | open Waiting | fill Job: crm-sync | press Save and run | see Not met | press Release | see Run released.",
    "POST /runs/{run}/approve": "/runs/{asked} | press Approve | see Run approved.",
    "POST /runs/{run}/refuse": "/runs/{asked_too} | press Reject | fill Reason: not today | press Reject | see not today",
    "POST /runs/{run}/resolve": "/runs/{lost} | press Close run | choose Result: Succeeded | press Close run | see Run closed as succeeded.",
    "POST /jobs/{job}/backfill": "/jobs/nightly%20backup | press Backfill | fill From: 2026-01-01 | fill Until: 2026-01-03 | press Preview | press Start backfill | see 0 running, 2 queued",
    "POST /jobs/{job}/backfill/{backfill}/cancel": "/jobs/nightly%20backup/backfill | press Cancel backfill: * | press Cancel backfill | see Backfill canceled.",
    "POST /jobs/{job}/pause": "/jobs/plain | press Pause | see Job plain paused",
    "POST /jobs/{job}/pause-until": "/jobs/plain | press Change pause… | fill Duration: 2h | press Pause job | see Job plain paused",
    "POST /jobs/{job}/mute": "/jobs/plain | press Mute… | fill Note: known issue | press Mute job | see Job plain muted",
    "POST /jobs/{job}/unmute": "/jobs/plain | press Unmute | see Job plain unmuted",
    "POST /jobs/{job}/resume": "/jobs/plain | press Resume | see Job plain resumed",
    "POST /jobs/bulk/{action}": "/jobs?q=plain | tick plain | press Pause… | press Pause 1 job | see 1 job was paused",
    "POST /jobs/bulk/edit": "/jobs?q=plain | tick plain | press Edit… | fill Retries: 2 | press Preview changes | press Change 1 job | see 1 job was changed",
    "POST /jobs/bulk/export": "/jobs | force Export | see No jobs selected",
    "POST /jobs/{job}/addresses": "/jobs/plain | press Webhooks and ping URLs | fill Name: gitlab | press Create URL | see Copy the URL now",
    "POST /jobs/{job}/addresses/{address}/withdraw": "/jobs/plain/addresses | press Revoke: gitlab | see URL revoked",
    "POST /jobs/{job}/delete": "/jobs/plain | press Delete | press Delete | see Job plain deleted",
    "POST /deleted-jobs/restore": "/jobs/plain | see Job plain was deleted | press Restore | see Job plain restored",
    "POST /jobs/bulk/delete": "/jobs?q=plain | tick plain | press Delete… | fill Type: 1 | press Delete 1 job | press Undo | press Delete | press Delete | see Job plain deleted",
    "POST /deleted-jobs/purge": "/jobs | press Deleted jobs | press Purge: plain | press Purge | see 1 job was purged",
    "POST /views": "/jobs?state=failed | press Save view | fill Name: bad ones | press Save | see View bad ones saved.",
    "POST /views/forget": "/views?listing=jobs | press Delete: bad ones | see View bad ones deleted",
    "POST /calendars/new": "/jobs | press Calendars | press New calendar | fill Name: holidays | fill Dates: 12-25 | press Save | see Calendar holidays saved.",
    "POST /calendar/{name}/edit": "/calendar/holidays | press Edit | choose Effect: Allow runs only at these times | press Save | see Jobs that use this calendar run only at these times.",
    "POST /calendar/{name}/delete": "/calendar/holidays | press Delete | press Delete | see Calendar holidays deleted.",
    "POST /discover/{action}": "/jobs | crontabs | tick rotate | press Adopt selected… | press Adopt 2 entries | handover | press Undo: release… | press Release 2 entries | handover | see 2 entries released",
    # Git sources
    "POST /new-source": "/sources | press Add source | fill Name: new | fill Repository URL: file:///nonexistent/shop | press Save source | see Source new saved.",
    "POST /sources/{source}/edit": "/sources/new | press Edit | fill Polling interval: 5m | press Save source | see checked every 300 s",
    "POST /sources/{source}/sync": "/ | source held | go /sources/held | press Confirm commit | press Apply commit | see 2 jobs changed. | press Reset drifted jobs | press Reset | see 1 job changed. | press Sync now | see 0 jobs changed.",
    "POST /sources/{source}/delete": "/sources/new | press Delete | press Delete | see Source new deleted.",
    # Failures
    "POST /failures/acknowledge": "/ | fail east west | go / | press Acknowledge: 2 jobs | see 2 failures acknowledged.",
    "POST /failures/unacknowledge": "/ | press 2 jobs acknowledged and still failing | press Unacknowledge: 2 jobs | see 2 acknowledgments removed.",
    "POST /failures/rerun": "/ | press Rerun all: 2 jobs | press Rerun all | see 2 reruns created.",
    # Machines
    "POST /nodes/{name}/drain": "/nodes | press Drain: n2 | see Draining n2",
    "POST /nodes/{name}/undrain": "/nodes | press Resume: n2 | see Resumed n2",
    "POST /nodes/drain": "/nodes?q=n2 | press Drain all | press Drain | see Draining 1 node",
    "POST /nodes/undrain": "/nodes?q=n2 | press Resume all | press Resume | see Resumed 1 node",
    "POST /nodes/{name}/accept": "/nodes | worker w1 | go /nodes | press Accept labels: w1 | press Accept | see Accepted the labels of w1",
    "POST /join-tokens/{id}/revoke": "/nodes | press Revoke: * | press Revoke | see Join token revoked",
    "POST /cluster/pause": "/cluster | press Pause | press Pause | see Cluster paused",
    "POST /cluster/hold-level": "/cluster | level 1 | go /cluster | press Hold feature level | see Feature level held.",
    "POST /cluster/release-level": f"/cluster | press Finish upgrade | see Hold released. | level {LEVEL}",
    "POST /cluster/resume": "/cluster | press Resume | see Cluster resumed",
    "POST /cluster/join-token": "/cluster | press Add node | tick Member | fill Labels: zone=eu | press Show join command | see CRONCORD_JOIN_TOKEN",
    "POST /cluster/drill": "/cluster/drill | press Transfer | press Transfer | see Runs during the drill",
    "POST /cluster/drill/freeze": "/cluster/drill | press Freeze | choose Node: n2 | press Freeze | see This node cannot freeze n2",
    "POST /nodes/{name}/remove": "/nodes | press Remove: n3 | press Remove | see Node n3 removed",
    # Settings
    "POST /settings/users": f"{SETTINGS}/users | open Add a user | fill Username: bob | fill Password: long enough | tick Selected jobs | choose Role: operator | tick All jobs | press Add user | see operator of all jobs",
    "POST /settings/users/{name}": f"{SETTINGS}/users | press bob | tick Whole cluster | choose Role: viewer | press Save | see User bob updated",
    "POST /settings/users/{name}/sign-out": f"{SETTINGS}/users | press Sign out: bob | see User bob signed out of all sessions",
    "POST /settings/sessions/end": f"{SETTINGS}/users | press Sign out all users | press Sign out all users | see All users were signed out, including you | as ada",
    "POST /settings/users/{name}/remove": f"{SETTINGS}/users | press Remove: bob | press Remove | see User bob removed",
    "POST /settings/tokens": f"{SETTINGS}/tokens | open Create a token | fill Name: nagios | press Create token | see Copy the token now",
    "POST /settings/tokens/{id}/rotate": f"{SETTINGS}/tokens | press Rotate: nagios | press Rotate | see Copy the token now",
    "POST /settings/tokens/{id}/revoke": f"{SETTINGS}/tokens | press Revoke: nagios | press Revoke | see Token revoked",
    "POST /settings/secrets": f"{SETTINGS}/secrets | open Add or update a secret | fill Name: API_KEY | fill Value: x1y2z3 | press Save secret | see Secret API_KEY saved",
    "POST /settings/secrets/{name}/check": f"{SETTINGS}/secrets | open Add or update a secret | fill Name: API_KEY | fill From an external store: vault:kv/api#key | press Save secret | press Check: API_KEY | see Check of API_KEY",
    "POST /settings/secrets/{name}/delete": f"{SETTINGS}/secrets | press Delete: API_KEY | press Delete | see Secret API_KEY deleted",
    "POST /settings/label-limits": f"{SETTINGS} | fill Limits: gpu=a100 2 | press Save limits | see Limits saved",
    "POST /settings/notifications/channels": f"{NOTIFY} | {CHANNEL} | untick Use for all jobs | press Save and test | see webhook: https://hooks.example.com",
    "POST /settings/notifications/channels/{name}/test": f"{NOTIFY} | press Send test: ops | see this is a test notification",
    "POST /settings/notifications/routes": f"{NOTIFY} | press Add rule | fill Tag: db | tick ops | press Save | see Routing rule saved",
    "POST /settings/notifications/routes/delete": f"{NOTIFY} | press Edit: rule 1 | press Delete | press Delete | see Routing rule deleted",
    "POST /settings/notifications/channels/{name}/delete": f"{NOTIFY} | press Delete: ops | press Delete | see No channels yet. Add a channel",
    "POST /settings/notifications": f"{NOTIFY} | fill Web UI URL: https://cron.example | press Save settings | see Settings saved",
    "POST /settings/password": f"{SETTINGS} | open Change your password | fill Current password: correct horse battery | fill New password: an even longer one | fill Confirm new password: an even longer one | press Change password | see Password changed",
}
"""By the route that takes the form."""
