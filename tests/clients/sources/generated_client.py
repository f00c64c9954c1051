"""Calls a node with the package that openapi-python-client generated from the given document."""

import importlib
import json
import os
import sys
from io import BytesIO
from pathlib import Path

from cron_cord_client import AuthenticatedClient, models
from cron_cord_client.types import File

CLIENT = AuthenticatedClient(os.environ["CRONCORD_URL"], os.environ["CRONCORD_TOKEN"])
PATHS = json.loads(Path(sys.argv[1]).read_text())["paths"]
MODULES = {
    it["operationId"]: importlib.import_module(f"cron_cord_client.api.default.{it['operationId']}")
    for methods in PATHS.values()
    for it in methods.values()
}


def call(operation, **arguments):
    response = MODULES[operation].sync_detailed(client=CLIENT, **arguments)
    assert response.status_code < 300, (operation, response.content)
    return response.parsed


def apply(**fields):
    job = models.DesiredJob.from_dict({"script": "true", **fields})
    assert call("post_jobs_apply", body=models.DesiredJobs(jobs=[job])).applied


def save_jobs():
    check = models.JobChanges(save=[models.JobSpec(name="first", script="true")])
    assert call("post_jobs_check", body=check).items[0].error is None
    desired = models.DesiredJobs(jobs=[models.DesiredJob(name="first", script="true")])
    assert call("post_jobs_plan", body=desired).items[0].change == "create"
    assert call("post_jobs_apply", body=desired).applied

    call("post_jobs_job_pause", job="first")
    desired.keep_paused = True
    assert "paused" not in desired.jobs[0].to_dict()
    call("post_jobs_apply", body=desired)
    assert call("patch_jobs_job", job="first", body=models.JobChange(owner="ada")).paused

    parameters = [{"name": "REGION"}, {"name": "REPORT", "kind": "file"}]
    script = 'echo "$REGION"; cat "$REPORT"'
    apply(name="py", renamed_from="first", script=script, parameters=parameters)


def save_one_job():
    job = models.JobSpec(name="one", script="true")
    assert call("post_jobs", body=job).version == 1
    job.script = "false"
    assert call("put_jobs_job", job="one", body=job).script == "false"


def run_with_form():
    form = models.PostJobsJobRunFilesBody(run_json=models.RunBody(fire_dependents=False))
    form["REGION"] = File(BytesIO(b"eu"))
    form["REPORT"] = File(BytesIO(b"a,b\n"), file_name="report.csv")
    run = call("post_jobs_job_run", job="py", body=form, wait=120)
    assert run.state == "succeeded"
    log = MODULES["get_runs_run_log"].sync_detailed(run=run.id, client=CLIENT)
    assert log.content == b"eu\na,b\n", log.content
    return run


def read_everything(known):
    """Parse the response of each read whose required parameters are known."""
    parsed = 0
    for methods in PATHS.values():
        if not (read := methods.get("get")):
            continue
        required = {it["name"] for it in read["parameters"] if it["required"]}
        is_json = "application/json" in read["responses"].get("200", {}).get("content", {})
        if is_json and required <= known.keys():
            arguments = {name: known[name] for name in required}
            response = MODULES[read["operationId"]].sync_detailed(client=CLIENT, **arguments)
            assert response.status_code < 500, (read["operationId"], response.content)
            parsed += response.status_code == 200
    assert parsed >= 40, parsed


save_jobs()
save_one_job()
read_everything({"job": "py", "run": run_with_form().id, "node": "n1", "expr": "@daily", "q": "eu"})
