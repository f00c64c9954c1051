"""Who may do what over the API: each call stands here with what each kind of caller gets.

`tests/unit/web/test_permissions.py` tries every line, and `docs/reference/permissions.md` is
generated from the table.
"""

from typing import NamedTuple

TEAM_VIEWER = [{"role": "viewer", "tags": ["team-a"]}]
TEAM_OPERATOR = [{"role": "operator", "tags": ["team-a"], "run_as": ["*"]}]
CALLERS = {
    # grants, or None and the role; scopes
    "viewer": (None, "viewer", []),
    "operator": (None, "operator", []),
    "admin": (None, "admin", []),
    "viewer of team-a": (TEAM_VIEWER, None, []),
    "operator of team-a": (TEAM_OPERATOR, None, []),
    "operator of team-a, viewer of all": ([{"role": "viewer"}, *TEAM_OPERATOR], None, []),
    "operator, scope read": (None, "operator", ["read"]),
    "operator, scope run": (None, "operator", ["run"]),
    "operator of team-a, scope edit": (TEAM_OPERATOR, None, ["edit"]),
    "admin, scopes edit and run": (None, "admin", ["edit", "run"]),
}
ANSWERS = {"✓": "done", "–": "refused", "404": "hidden"}


class Row(NamedTuple):
    """Calls that answer alike."""

    what: str
    may: str
    """By caller, in their order; where it differs, for a job of team-a and for one of team-b."""
    calls: str


ROWS = (
    Row(
        "List accessible jobs, runs, logs, events and audit entries; view nodes, the cluster and calendars; save views",
        "✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓",
        """
        GET /metrics
        GET /api/v1/cluster
        GET /api/v1/cluster/consistency
        GET /api/v1/cluster/job-checks
        GET /api/v1/cluster/label-limits
        GET /api/v1/cluster/retention
        GET /api/v1/cluster/node-keys
        GET /api/v1/nodes
        GET /api/v1/nodes/{name}
        GET /api/v1/jobs
        GET /api/v1/deleted-jobs
        GET /api/v1/jobs:names
        GET /api/v1/jobs:notify-defaults
        GET /api/v1/jobs:unconfirmed
        GET /api/v1/tags
        POST /api/v1/jobs:validate
        POST /api/v1/jobs:check
        GET /api/v1/runs
        GET /api/v1/problems
        GET /api/v1/failures
        GET /api/v1/failures/groups
        GET /api/v1/calendars
        GET /api/v1/calendars/{calendar}
        GET /api/v1/views
        PUT /api/v1/views/{listing}/{view}
        DELETE /api/v1/views/{listing}/{view}
        GET /api/v1/notifications
        GET /api/v1/workflows
        GET /api/v1/logs/search
        GET /api/v1/schedule/preview
        GET /api/v1/timeline/past
        GET /api/v1/timeline/ahead
        GET /api/v1/timeline/coming
        GET /api/v1/timeline/jobs
        GET /api/v1/events
        GET /api/v1/audit
        GET /api/v1/me
        GET /api/v1/openapi.json
        """,
    ),
    Row(
        "View a job or a deleted job, and its versions, runs and logs",
        "✓ ✓ ✓ ✓/404 ✓/404 ✓ ✓ ✓ ✓/404 ✓",
        """
        GET /api/v1/jobs/{job}
        GET /api/v1/deleted-jobs/{deleted_job}
        GET /api/v1/jobs/{job}/versions
        GET /api/v1/jobs/{job}/backfill
        GET /api/v1/jobs/{job}/why
        GET /api/v1/jobs/{job}/totals
        GET /api/v1/jobs/{job}/warnings
        GET /api/v1/runs/{run}
        GET /api/v1/runs/{run}/context
        GET /api/v1/runs/{run}/log
        GET /api/v1/runs/{run}/files
        GET /api/v1/runs/{run}/files/{path}
        GET /api/v1/flows/{flow}
        GET /api/v1/workflows/{job}
        """,
    ),
    Row(
        "Start, pause, resume, mute and backfill a job; manage its webhooks; list and revoke its ping URLs; kill, release, rerun, reject and resolve its runs",
        "– ✓ ✓ – ✓/404 ✓/– – ✓ – ✓",
        """
        POST /api/v1/jobs/{job}/pause
        POST /api/v1/jobs/{job}/resume
        POST /api/v1/jobs/{job}/mute
        POST /api/v1/jobs/{job}/unmute
        POST /api/v1/jobs/{job}/run
        POST /api/v1/jobs/{job}/backfill
        POST /api/v1/jobs/{job}/backfill-preview
        DELETE /api/v1/jobs/{job}/backfill/{backfill}
        POST /api/v1/runs/{run}/kill
        POST /api/v1/runs/{run}/release
        POST /api/v1/runs/{run}/rerun
        POST /api/v1/runs/{run}/continue
        POST /api/v1/runs/{run}/refuse
        POST /api/v1/runs/{run}/resolve
        GET /api/v1/jobs/{job}/addresses
        POST /api/v1/jobs/{job}/addresses
        DELETE /api/v1/jobs/{job}/addresses/{address}
        """,
    ),
    Row(
        "Rerun and acknowledge a job's failures and other problems",
        "– ✓ ✓ – ✓/404 ✓/– – ✓ – ✓",
        """
        POST /api/v1/failures:rerun
        POST /api/v1/failures:acknowledge
        POST /api/v1/failures:unacknowledge
        POST /api/v1/problems:acknowledge
        POST /api/v1/problems:unacknowledge
        """,
    ),
    Row(
        "Approve a run",
        "– ✓ ✓ – ✓/404 ✓/– – – – –",
        "POST /api/v1/runs/{run}/approve",
    ),
    Row(
        "Edit, delete, restore and purge a job",
        "– ✓ ✓ – ✓/404 ✓/– – – ✓/404 ✓",
        """
        PUT /api/v1/jobs/{job}
        PATCH /api/v1/jobs/{job}
        DELETE /api/v1/jobs/{job}
        POST /api/v1/jobs:delete
        POST /api/v1/deleted-jobs:restore
        POST /api/v1/deleted-jobs:purge
        PUT /api/v1/jobs/{job}/script
        POST /api/v1/jobs/{job}/reclaim
        POST /api/v1/jobs/{job}/versions/{version}/restore
        """,
    ),
    Row(
        "Create a job",
        "– ✓ ✓ – ✓/– ✓/– – – ✓/– ✓",
        "POST /api/v1/jobs",
    ),
    Row(
        "Start a test run of an unsaved script",
        "– ✓ ✓ – ✓/– ✓/– – – – ✓",
        "POST /api/v1/jobs:try",
    ),
    Row(
        "Plan changes to jobs; list the git sources that you can view",
        "– ✓ ✓ – ✓ ✓ – – ✓ ✓",
        """
        POST /api/v1/jobs:plan
        GET /api/v1/sources
        """,
    ),
    Row(
        "View a git source without tags (with tags, the operator role for all of them is enough)",
        "– ✓ ✓ – – – – – – ✓",
        "GET /api/v1/sources/{source}",
    ),
    Row(
        "Apply, import or bulk edit jobs (each job requires permission to create or edit it)",
        "– ✓ ✓ – ✓ ✓ – – ✓ ✓",
        """
        POST /api/v1/jobs:apply
        POST /api/v1/jobs:import
        POST /api/v1/jobs:edit
        """,
    ),
    Row(
        "List the names of the secrets and channels that accessible jobs can use",
        "– ✓ ✓ – ✓ ✓ – – ✓ ✓",
        """
        GET /api/v1/secrets
        GET /api/v1/notifications/channels
        """,
    ),
    Row(
        "Create, edit and delete calendars; sync git sources",
        "– ✓ ✓ – – – – – – ✓",
        """
        PUT /api/v1/calendars/{calendar}
        POST /api/v1/calendars/{calendar}/import
        DELETE /api/v1/calendars/{calendar}
        POST /api/v1/sources/{source}/sync
        """,
    ),
    Row(
        "Change your own password (requires the current password)",
        "✓ ✓ ✓ ✓ ✓ ✓ – – – –",
        "PUT /api/v1/users/{name}/password",
    ),
    Row(
        "List, adopt and release the cron jobs and timers of the nodes",
        "– – ✓ – – – – – – –",
        """
        GET /api/v1/discovered
        POST /api/v1/discovered:adopt
        POST /api/v1/discovered:release
        POST /api/v1/discovered:update
        POST /api/v1/discovered:keep
        POST /api/v1/discovered:pause
        GET /api/v1/discovered/outdated
        GET /api/v1/discovered/requests/{request}
        """,
    ),
    Row(
        "Manage users, all tokens, sessions, secrets, channels, git sources, nodes and the cluster; create backups",
        "– – ✓ – – – – – – –",
        """
        PUT /api/v1/sources/{source}
        DELETE /api/v1/sources/{source}
        PUT /api/v1/cluster/label-limits
        PUT /api/v1/cluster/retention
        POST /api/v1/cluster/pause
        POST /api/v1/cluster/resume
        POST /api/v1/cluster/hold-level
        POST /api/v1/cluster/release-level
        POST /api/v1/cluster/transfer-leader
        POST /api/v1/cluster/backup
        GET /api/v1/audit/verify
        POST /api/v1/cluster/join-token
        GET /api/v1/cluster/join-tokens
        DELETE /api/v1/cluster/join-tokens/{id}
        PUT /api/v1/cluster/node-keys
        POST /api/v1/nodes/{name}/accept
        PUT /api/v1/nodes/{name}/reservation
        GET /api/v1/nodes/{name}/secrets
        DELETE /api/v1/nodes/{name}
        POST /api/v1/nodes/{name}/drain
        POST /api/v1/nodes/{name}/undrain
        PUT /api/v1/nodes/{name}/log-level
        POST /api/v1/nodes/{name}/freeze
        PUT /api/v1/secrets/{secret}
        POST /api/v1/secrets/{secret}/check
        POST /api/v1/secrets:reseal
        DELETE /api/v1/secrets/{secret}
        GET /api/v1/notifications/settings
        PUT /api/v1/notifications/settings
        PUT /api/v1/notifications/channels/{channel}
        DELETE /api/v1/notifications/channels/{channel}
        POST /api/v1/notifications/channels/{channel}/test
        GET /api/v1/tokens
        POST /api/v1/tokens
        POST /api/v1/tokens/{id}/rotate
        DELETE /api/v1/tokens/{id}
        GET /api/v1/credentials
        GET /api/v1/users
        POST /api/v1/users
        PATCH /api/v1/users/{name}
        POST /api/v1/users/{name}/sign-out
        DELETE /api/v1/users/{name}
        DELETE /api/v1/sessions
        POST /api/v1/setup-link
        POST /api/v1/signin-link
        """,
    ),
)
ROW_OF = {
    call.strip(): row for row in ROWS for call in row.calls.strip().splitlines() if call.strip()
}


def is_by_job(call):
    """Whether the answer depends on the job that the call is about."""
    return "/" in ROW_OF[call].may


def answer(caller, call, tag="team-a"):
    """Return `done`, `refused` or `hidden`: what the caller gets about a job with that tag."""
    cell = ROW_OF[call].may.split()[[*CALLERS].index(caller)]
    own, _, other = cell.partition("/")
    return ANSWERS[other if other and tag != "team-a" else own]
