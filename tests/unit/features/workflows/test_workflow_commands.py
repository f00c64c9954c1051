import json


def test_workflows_are_listed_and_shown(croncord, tmp_path):
    assert "No workflows found" in croncord("workflow", "list")[2]
    jobs = [
        {"name": "extract", "script": "true", "tags": ["data"]},
        {"name": "alert", "script": "true", "after": [{"job": "extract", "on": "failure"}]},
    ]
    path = tmp_path / "jobs.json"
    path.write_text(json.dumps({"jobs": jobs}))
    assert croncord("job", "apply", "-f", str(path))[0] == 0
    assert "extract not run yet 2" in " ".join(croncord("workflow", "list", "ALERT")[1].split())
    listed = json.loads(croncord("workflow", "list", "--tag", "data", "--json")[1])
    assert [it["jobs"] for it in listed] == [["extract", "alert"]]
    assert json.loads(croncord("workflow", "list", "--tag", "other", "--json")[1]) == []
    assert "extract:failure" in croncord("workflow", "show", "alert")[1]
