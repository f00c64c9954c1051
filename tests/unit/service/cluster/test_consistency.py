"""The comparison of members behind `croncord doctor`."""

import pytest

from croncord.protocol.peer_status import PeerStatus
from croncord.service.cluster.consistency import judge_members


def member(**fields):
    return PeerStatus(**{"cluster_id": "c1", "applied_index": 7, "digest": "seven", **fields})


def judged(**statuses):
    return judge_members("n1", "c1", {7: "seven", 8: "eight"}, statuses)


def test_members_at_different_indexes_agree():
    (check,) = judged(n2=member(), n3=member(applied_index=8, digest="eight"))
    assert check.verdict == "ok"


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (member(digest="eight"), "n3 has a different state digest than n1 at Raft entry 7"),
        (member(cluster_id="c2", digest=""), "n3 has cluster ID c2, but n1 has c1"),
    ],
)
def test_the_minority_is_advised_to_recover(status, message):
    (check,) = judged(n2=member(), n3=status)
    assert (check.verdict, check.message) == ("bad", message)
    assert check.advice.startswith("On n3,")
    assert all("On n1," in it.advice for it in judged(n2=status, n3=status))
    assert judged(n3=status)[0].advice.startswith("Compare the jobs on n1 and n3")


@pytest.mark.parametrize("status", [None, member(digest=""), member(applied_index=3)])
def test_a_member_that_was_not_compared_does_not_pass(status):
    (check,) = judged(n2=member(), n3=status)
    assert check.verdict == "warning"
    assert "n3" in check.message


def test_a_member_without_a_digest_confirms_the_cluster_id():
    check, _ = judged(n2=member(digest=""), n3=member(cluster_id="c2", digest=""))
    assert check.advice.startswith("On n3,")
