from datetime import timedelta

from croncord.domain.notifications.model import AlertState


def test_the_list_shows_that_a_late_job_is_paused(croncord, node):
    job = node.do(node.backend.job("nas", expect_within_seconds=60))
    since = node.backend.clock.now() - timedelta(hours=1)
    node.backend.replica.state.watches[job.id] = AlertState(since=since, is_late=True)
    assert croncord("job", "pause", "nas")[0] == 0
    assert "late, paused" in croncord("job", "list")[1]
