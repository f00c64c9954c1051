"""Certificates and tokens that expire, and what each kind of channel hears of them."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import JobAddress
from croncord.domain.expiry import AUTOMATIC, CA, CERTIFICATE, OPSGENIE_EXPIRY, WORKER_CA, Expiry
from croncord.features.notifications.alerts.active import cluster_alerts, labels_of
from croncord.features.notifications.alerts.cluster_problems import changes
from croncord.protocol.vitals import NodeReport
from croncord.service.cluster.worker_values import bounded_vitals
from croncord.state.notifications.cluster_problems import SetClusterProblem
from tests.support.builders import NOON, vitals
from tests.support.state.problem_cluster import ProblemCluster, used_token

DAY = timedelta(days=1)


def expiry(what, lifetime, left):
    return Expiry(what, NOON + (left - lifetime) * DAY, NOON + left * DAY)


async def check(cluster, max_age=0, **expiries):
    """Let these nodes report, and return the new headlines in the chat."""
    now, policy = cluster.now, SecurityPolicy(token_max_age_days=max_age)
    own = [replace(vitals(name, now), expiries=(it,)) for name, it in expiries.items()]
    reports = [NodeReport(vitals=it, age_seconds=0, clock_offset_ms=0) for it in own]
    for it, has_ended in changes(cluster.state, reports, policy, now):
        cluster.do(SetClusterProblem(at=now, term=cluster.term, problem=it, has_ended=has_ended))
    assert not changes(cluster.state, reports, policy, now)
    return await cluster.report()


async def test_certificates_that_end_together_send_four_alerts_and_one_recovery():
    cluster, heard = ProblemCluster(), {}
    for left in range(30, -3, -1):
        ending = {"n1": expiry(CERTIFICATE, 397, 30), "n2": expiry(CERTIFICATE, 397, 30.01)}
        if found := await check(cluster, **ending):
            [heard[left]] = found
            assert "init-tls" in cluster.last_text()
        cluster.now += DAY
    assert {left: it.partition(" on ")[0] for left, it in heard.items()} == {
        28: "the TLS certificates of n1, n2 expire",
        7: "the TLS certificates of n1, n2 expire within 7 days,",
        1: "the TLS certificates of n1, n2 expire within 1 day,",
        0: "the TLS certificates of n1, n2 expired",
    }
    [alert] = cluster_alerts(cluster.state, cluster.now)
    assert ("alertname", "CronCordClusterProblem") in labels_of(cluster.state, alert)
    renewed = expiry(CERTIFICATE, 397, 430)
    assert not await check(cluster, n1=renewed, n2=ending["n2"])
    assert len(await check(cluster, n1=renewed, n2=renewed)) == 1
    for channel in ("ops", "pager"):
        assert cluster.events(channel) == [*["cluster_problem"] * 4, "cluster_recovery"]


def set_host(cluster, name, host):
    cluster.channel(name, "opsgenie")
    cluster.state.channels[name] = replace(cluster.state.channels[name], shown=f"https://{host}/…")


async def test_a_channel_at_opsgenie_is_announced_in_stages_until_it_is_moved():
    cluster, heard = ProblemCluster(), {}
    set_host(cluster, "n2", "api.eu.opsgenie.com")
    set_host(cluster, "jira", "api.atlassian.com")
    for left in range(92, -30, -1):
        cluster.now = OPSGENIE_EXPIRY.ends_at - left * DAY
        if found := await check(cluster):
            [heard[left]] = found
            assert "api.atlassian.com" in cluster.last_text()
    assert heard == {
        90: "the Opsgenie channel n2 expires on 2027-04-05",
        28: "the Opsgenie channel n2 expires within 28 days, on 2027-04-05",
        7: "the Opsgenie channel n2 expires within 7 days, on 2027-04-05",
        1: "the Opsgenie channel n2 expires within 1 day, on 2027-04-05",
        0: "the Opsgenie channel n2 expired on 2027-04-05",
    }
    set_host(cluster, "n2", "api.atlassian.com")
    assert await check(cluster) == ["the Opsgenie channel n2 got moved or deleted"]


async def test_a_node_without_a_report_keeps_its_problem_until_it_is_removed():
    cluster = ProblemCluster()
    assert await check(cluster, n2=expiry(CERTIFICATE, 397, 20))
    cluster.restart()
    assert not await check(cluster)
    cluster.now += 20 * DAY
    assert "of n2 expired" in (await check(cluster))[0]
    del cluster.state.nodes["n2"]
    assert await check(cluster) == ["the TLS certificate of n2 got renewed or removed"]


@pytest.mark.parametrize(
    ("what", "lifetime", "quiet", "due"),
    [(AUTOMATIC, 90, 29, 22), (CERTIFICATE, 1, 0.1, 0.04), (CA, 3650, 91, 90), (CA, 90, 29, 22)],
)
async def test_the_warning_begins_after_the_usual_renewal(what, lifetime, quiet, due):
    assert not await check(ProblemCluster(), n1=expiry(what, lifetime, quiet))
    assert await check(ProblemCluster(), n1=expiry(what, lifetime, due))


async def test_a_workers_copy_of_the_ca_is_named_once_the_members_have_a_new_one():
    cluster, copy = ProblemCluster(), expiry(WORKER_CA, 3650, 50)
    assert len(await check(cluster, n1=expiry(CA, 3650, 50), n2=copy)) == 1
    found = await check(cluster, n1=expiry(CA, 3650, 3650), n2=copy)
    assert any("the CA certificate on n2 expires" in it for it in found)


def test_a_worker_can_report_only_a_valid_copy_of_the_ca():
    valid = expiry(WORKER_CA, 10, 5)
    for it in (valid, replace(valid, what=CA), replace(valid, ends_at=NOON.replace(tzinfo=None))):
        bounded = bounded_vitals(replace(vitals("w1", NOON), expiries=(it,)), NOON)
        assert bool(bounded.expiries) == (it is valid)


@pytest.mark.parametrize(
    ("tokens", "listed"),
    [
        ([{}], 1),
        ([{}, {"name": "other"}], 2),
        ([{"left": 29}], 0),
        ([{"idle": 16}], 0),
        ([{"age": 6.9, "left": 0.1}], 0),
        ([{"left": -6, "idle": 6}], 1),
        ([{"left": -8, "idle": 8}], 0),
        ([{"idle": 2}, {"name": "ci (2)", "age": 2, "left": 363}], 0),
        ([{"idle": 1}, {"name": "ci (2)", "age": 2, "left": 363}], 1),
    ],
)
async def test_only_lasting_tokens_in_use_are_reported(tokens, listed):
    cluster = ProblemCluster()
    for token in (used_token(NOON, **it) for it in tokens):
        cluster.state.tokens[token.id] = token
    counts = [int(it.partition(" API token")[0]) for it in await check(cluster)]
    assert counts == ([listed] if listed else [])


async def test_a_token_is_in_use_through_its_webhook_and_rotation_resets_its_age():
    cluster, token = ProblemCluster(), used_token(NOON, left=900, idle=300)
    cluster.state.tokens[token.id] = token
    assert not await check(cluster, max_age=365)
    url = JobAddress(id="a", name="a", sha256="", created_at=NOON, created_by="token:ci")
    cluster.state.addresses[cluster.job().id] = (replace(url, used_at=NOON),)
    assert await check(cluster, max_age=365)
    cluster.state.tokens[token.id] = replace(token, rotated_at=NOON)
    await check(cluster, max_age=365)
    assert cluster.events("ops") == ["cluster_problem", "cluster_recovery"]


@pytest.mark.parametrize("is_fixed", [True, False])
async def test_the_end_of_a_token_problem_says_whether_it_was_fixed(is_fixed):
    cluster, token = ProblemCluster(), used_token(NOON, left=-1, idle=1)
    cluster.state.tokens[token.id] = token
    assert await check(cluster)
    cluster.now += DAY if is_fixed else 6.01 * DAY
    if is_fixed:
        del cluster.state.tokens[token.id]
    [end] = await check(cluster)
    assert ("replaced or revoked" in end, "still fail" in end) == (is_fixed, not is_fixed)
