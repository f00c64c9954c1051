"""The mixed simulation generates every operation that changes state, or there is a reason."""

from croncord.features.web import ENDPOINTS
from tests.simulation.promises.story import story_of

EXCLUDED = {
    "It changes nothing.": """
        POST /jobs:plan, POST /jobs:validate, POST /jobs:check, POST /jobs/{job}/backfill-preview,
        POST /secrets/{secret}/check
    """,
    "An event on the hosts does it: `join`, `back_up`, `freeze`, or the beginning of a story.": """
        POST /cluster/join-token, PUT /nodes/{name}/reservation, POST /cluster/backup,
        POST /nodes/{name}/freeze, POST /cluster/hold-level
    """,
    "It concerns signing in. The accounts are tokens with the same grants as users have.": """
        POST /users, PATCH /users/{name}, DELETE /users/{name}, PUT /users/{name}/password,
        POST /users/{name}/sign-out, DELETE /sessions, POST /setup-link, POST /signin-link
    """,
    "It replaces or revokes a credential that no story presents again.": """
        POST /tokens/{id}/rotate, DELETE /cluster/join-tokens/{id}, PUT /cluster/node-keys,
        DELETE /jobs/{job}/addresses/{address}, POST /secrets:reseal
    """,
    "It affects no run, problem or notification.": """
        PUT /views/{listing}/{view}, DELETE /views/{listing}/{view}, PUT /nodes/{name}/log-level
    """,
    "It needs what the simulated hosts lack: labels, retention, git, or a calendar's URL.": """
        PUT /cluster/label-limits, POST /nodes/{name}/accept, PUT /cluster/retention,
        PUT /sources/{source}, DELETE /sources/{source}, POST /sources/{source}/sync,
        POST /calendars/{calendar}/import
    """,
    "It needs calendars or waits, whose rules tests/simulation/batch judges.": """
        PUT /calendars/{calendar}, DELETE /calendars/{calendar}, POST /runs/{run}/release
    """,
    "A user decides a run's fate with it, so that no promise says what must follow.": """
        POST /runs/{run}/approve, POST /runs/{run}/refuse, POST /runs/{run}/resolve,
        DELETE /jobs/{job}/backfill/{backfill}, POST /jobs:try
    """,
    "It saves jobs as `jobs:apply` does, after converting another format.": "POST /jobs:import",
    "It answers a change of an adopted line, and no story edits a crontab.": """
        POST /discovered:update, POST /discovered:keep, POST /discovered:pause
    """,
}


def test_each_operation_that_changes_state_is_generated_or_excluded():
    changing = {it.route.replace("/api/v1", "") for it in ENDPOINTS if it.method != "GET"}
    steps = (step for seed in range(300) for step in story_of(seed).steps)
    generated = {it.action.partition("?")[0] for it in steps} & changing
    excluded = {it.strip() for routes in EXCLUDED.values() for it in routes.split(",")}
    assert changing - generated == excluded, (
        "Add the operation to tests/simulation/promises/actions.py, or its reason to EXCLUDED."
    )
