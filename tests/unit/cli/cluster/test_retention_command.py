import json


def test_limits_are_set_and_unset_one_by_one(croncord):
    croncord("cluster", "retention", "--keep-days", "400", "--keep-failures", "0")
    status, out, _ = croncord("cluster", "retention", "--keep-bytes", "2G", "--unset", "days")
    assert status == 0
    assert " ".join(out.split()[3:]) == (
        "days 90 built-in runs 1000 built-in failures 0 cluster bytes 2 GiB cluster"
    )
    configured = json.loads(croncord("cluster", "retention", "--json")[1])["configured"]
    assert configured == {"days": None, "runs": None, "failures": 0, "bytes": 2**31}


def test_invalid_limits_are_rejected(croncord):
    assert croncord("cluster", "retention", "--keep-days", "99999")[0] == 2
    assert croncord("cluster", "retention", "--keep-days", "9", "--unset", "days")[0] == 2


def test_a_limit_that_can_delete_runs_needs_confirmation(croncord, monkeypatch):
    monkeypatch.setattr("croncord.cli.cluster.retention.can_ask", lambda: True)
    monkeypatch.setattr("croncord.cli.cluster.retention.ask", lambda _question: False)
    changes = (["--keep-days", "120"], ["--keep-runs", "2000"], ["--unset", "runs"])
    assert [croncord("cluster", "retention", *it)[0] for it in changes] == [1, 0, 1]
    limits = json.loads(croncord("cluster", "retention", "--json")[1])["effective"]
    assert (limits["days"], limits["runs"]) == (90, 2000)
