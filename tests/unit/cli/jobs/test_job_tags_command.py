"""`croncord job tags`."""

import json


def test_tags_are_listed_with_counts_and_worst_states(croncord, node, tmp_path):
    script = tmp_path / "a.sh"
    script.write_text("true\n")
    croncord("job", "create", "a", "--tag", "prod", "--tag", "db", "--script", str(script))
    croncord("job", "create", "b", "--tag", "prod", "--script", str(script))
    croncord("job", "pause", "b")
    rows = [line.split() for line in croncord("job", "tags")[1].splitlines()[1:]]
    assert rows == [["db", "1", "not", "run", "yet", "1"], ["prod", "2", "paused", "1"]]
    assert json.loads(croncord("job", "tags", "PRO", "--tag", "db", "--json")[1]) == [
        {"name": "prod", "jobs": 1, "state": "waiting", "jobs_in_state": 1, "jobs_with_problems": 0}
    ]
