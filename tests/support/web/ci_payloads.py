"""The fields of GitHub's and GitLab's CI events that CronCord reads."""

COMMIT = "5e" * 20


def workflow_run(conclusion, *, action="completed", file="ci.yml", **fields):
    run = {
        "conclusion": conclusion,
        "event": "push",
        "head_branch": "main",
        "head_sha": COMMIT,
        "head_repository": {"full_name": "acme/shop"},
    }
    return {
        "action": action,
        "repository": {"full_name": "acme/shop"},
        "workflow": {"path": f".github/workflows/{file}"},
        "workflow_run": run | fields,
    }


def pipeline(status, **fields):
    attributes = {"status": status, "source": "push", "ref": "main", "tag": False, "sha": COMMIT}
    return {
        "object_kind": "pipeline",
        "project": {"path_with_namespace": "acme/shop"},
        "object_attributes": attributes | fields,
    }
