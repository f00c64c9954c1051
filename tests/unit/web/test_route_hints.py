"""An API request that matches no route names the endpoint that it meant."""

import re

from croncord.features.web import ENDPOINTS
from croncord.web.route_hints import _MEANINGS

GUESSES = {
    "POST /api/v1/jobs/backup/kill": "`POST /api/v1/runs/RUN_ID/kill`",
    "GET /api/v1/jobs/backup/runs": "`GET /api/v1/runs?job=backup`",
    "GET /api/v1/jobs/a%20&b/runs": "`GET /api/v1/runs?job=a%20%26b`",
    "POST /api/v1/jobs/backup/runs": "`POST /api/v1/jobs/backup/run`",
    "GET /api/v1/jobs/backup/logs": "`GET /api/v1/runs/RUN_ID/log`",
    "POST /api/v1/jobs/backup/restore": '{"jobs": ["backup"]}',
    "GET /api/v1/jobs/backup/script": "`GET /api/v1/jobs/backup`",
    "GET /api/v1/jobs/backup/run": "Allowed methods: POST.",
    "DELETE /api/v1/runs/r1": "`POST /api/v1/runs/r1/kill`",
    "GET /api/v1/runs/r1/logs": "`GET /api/v1/runs/r1/log`",
    "POST /api/v1/runs/backup/kill": "`GET /api/v1/runs?job=NAME`",
    "GET /api/v1/jobs/": "`GET /api/v1/jobs`",
    "POST /api/v1/jobs/": "`POST /api/v1/jobs`",
    "GET /api/jobs": "`GET /api/v1/jobs`",
    "DELETE /api/v2/job/backup": "`DELETE /api/v1/jobs/backup`",
    "GET /api/v1": "`GET /api/v1/openapi.json`",
    "GET /api/v1/frobnicate": "`GET /api/v1/openapi.json`",
}


async def test_hint_names_the_nearest_endpoint(api):
    for guess, hint in GUESSES.items():
        status, problem = await api.problem(*guess.split())
        assert status in (404, 405), guess
        assert hint in problem["hint"], guess


async def test_clients_still_recognize_a_missing_endpoint(api):
    _, problem = await api.problem("GET", "/api/v1/jobs/backup/runs")
    assert problem["detail"] == "no page or endpoint exists at this URL"


def test_every_named_endpoint_exists():
    routes = {re.sub(r"{\w+}", "X", it.route) for it in ENDPOINTS}
    for _, hint in _MEANINGS:
        named = re.findall(r"`(\w+ /[^`?]*)", hint.format(name="X", json="").replace("RUN_ID", "X"))
        assert named
        assert set(named) <= routes
