"""The MCP server of a real node, through the official TypeScript SDK."""

import sys

import pytest

from tests.clients.programs import add_source, run

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("transport", ["http", "stdio"])
@pytest.mark.parametrize("revision", ["2025-03-26", "2025-11-25", "2026-07-28"])
def test_sdk_runs_a_job_and_reads_its_logs(node, npm_project, revision, transport):
    job = f"{transport}-{revision}"
    script = r'printf "\033[31mrate %s\033[0m\n" "$RATE"'
    parameters = [{"name": "RATE", "kind": "number"}]
    node.post("/api/v1/jobs", {"name": job, "script": script, "parameters": parameters})
    add_source("mcp_client.js", npm_project)
    run(node, "node", "mcp_client.js", revision, transport, job, sys.executable, cwd=npm_project)
    assert len(node.get(f"/api/v1/runs?job={job}")["items"]) == 1
