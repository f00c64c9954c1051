"""The replicated rules for workers: admission, labels, keys, processes, secrets and removal."""

import pytest

from croncord.domain.auth.credentials import Secret, Token, User
from croncord.domain.node_model import JoinToken
from croncord.domain.runs.record import GivenSecret
from croncord.domain.workers import WorkerKey, name_matches
from croncord.state.auth.tokens import PutToken, RevokeToken
from croncord.state.auth.users import PutUser, RemoveUser
from croncord.state.cluster import nodes
from croncord.state.cluster.join_tokens import USES_KEPT, AdmitNode, PutJoinToken, RevokeJoinToken
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.state.cluster.workers import (
    AcceptLabels,
    ConfirmWorkerKey,
    IssueWorkerKey,
    NoteClusterSecret,
    ReportRetiredKey,
    RequireWorkerKeys,
    ReserveNode,
    TakeIdentity,
    worker_policy,
)
from croncord.state.secrets import PutSecret, Reseal, Resealed, sealed_values
from tests.support.builders import NOON, Cluster, at, node

TEAM_A, TEAM_B = {"team": "a"}, {"team": "b"}


def key(key_id):
    return WorkerKey(
        id=key_id, sealed=b"encrypted", key_id="s1", revocation=key_id.encode(), issued_at=NOON
    )


class Pool(Cluster):
    """One member, and the steps by which workers join it."""

    def __init__(self):
        self.requests = 0
        super().__init__("n1")
        self.do(PutNode(at=NOON, node=node("n1", disk="disk of n1")))

    def apply(self, kind, **fields):
        return self.do(kind(at=self.now, **fields))

    def token(self, token_id="t", **fields):  # noqa: S107  # an id
        usual = {"key": "00", "role": "worker", "expires_at": at(3600), "created_at": NOON}
        self.apply(PutJoinToken, token=JoinToken(id=token_id, **usual | fields))

    def admit(self, name="w1", token_id="t", role="worker"):  # noqa: S107
        self.requests += 1
        gets_key = role == "worker"
        return self.apply(
            AdmitNode,
            name=name,
            http="",
            raft="",
            role=role,
            token_id=token_id,
            request_sha256=f"r{self.requests}",
            key=key(f"k{self.requests}") if gets_key else None,
        )

    def introduce(self, name="w1", **fields):
        usual = {"role": "worker", "disk": f"disk of {name}"}
        return self.apply(PutNode, node=node(name, **usual | fields))

    def join(self, reported=None, **token_fields):
        self.token(**token_fields)
        assert self.admit().refusal is None
        return self.introduce(labels=reported or {}).value

    def mark_down(self, name="w1"):
        self.apply(MarkNodes, term=1, down=(name,))

    def rotate(self, key_id, replaces):
        self.apply(IssueWorkerKey, name="w1", key=key(key_id), replaces=replaces)
        assert self.apply(ConfirmWorkerKey, name="w1", key=key_id).value

    def add_job(self, *args, secrets=(), **fields):
        for name in secrets:
            secret = Secret(name=name, sealed=b"x", key_id="s1", updated_at=NOON, updated_by="")
            self.apply(PutSecret, secret=secret)
        return super().add_job(*args, secrets=secrets, **fields)

    def assign(self, job, **fields):
        run = self.trigger(job, node="w1", **fields)
        self.decide()
        assert self.state.open_runs[run.id].node == "w1"
        return self.state.open_runs[run.id]


@pytest.fixture
def pool():
    return Pool()


@pytest.mark.parametrize(
    ("pattern", "admitted", "refused"),
    [
        ("", ["any"], []),
        ("*", ["any"], []),
        ("web", ["web"], ["web1", "we"]),
        ("web*", ["web", "web-1"], ["a-web", "Web"]),
        ("*.eu", ["a.eu"], ["a-eu", "a.eu.us"]),
        ("ab*ba", ["abba", "ab-ba"], ["aba"]),
    ],
)
def test_name_pattern(pattern, admitted, refused):
    assert [it for it in admitted + refused if name_matches(pattern, it)] == admitted


def test_token_refuses_other_names_without_spending_a_use(pool):
    pool.token(name="web*")
    assert pool.admit("db1").refusal.code == "forbidden"
    assert pool.admit("web1").refusal is None


def test_reusable_token_has_no_limit_and_a_bounded_history(pool):
    pool.token(is_reusable=True)
    assert not any(pool.admit(f"w{n}").refusal for n in range(USES_KEPT + 1))
    assert len(pool.state.join_tokens["t"].uses) == USES_KEPT


def test_revoked_token_admits_no_more_nodes_and_keeps_the_admitted(pool):
    pool.join(uses_left=2)
    pool.apply(RevokeJoinToken, token_id="t")
    assert pool.admit("w2").refusal.code == "forbidden"
    assert pool.state.workers["w1"].current == key("k1")


def test_tokens_end_when_their_creator_is_no_longer_an_admin(pool):
    def put_user(name, role):
        pool.apply(PutUser, user=User(name=name, role=role, password="", created_at=NOON))

    for name in ("ada", "bob", "eve"):
        put_user(name, "admin")
        pool.token(name, created_by=f"user:{name}")
    api = Token(id="1", name="ci", role="admin", sha256="0", created_at=NOON, created_by="")
    pool.apply(PutToken, token=api)
    pool.token("ci", created_by="token:ci")
    put_user("ada", "admin")
    put_user("bob", "operator")
    pool.apply(RemoveUser, name="eve")
    pool.apply(RevokeToken, token_id=api.id)
    assert set(pool.state.join_tokens) == {"ada"}


@pytest.mark.parametrize("name", ["w1", "n1"])
@pytest.mark.parametrize("pattern", ["", "*1"])
def test_existing_name_needs_a_token_for_exactly_that_name(pool, name, pattern):
    pool.join()
    pool.mark_down(name)
    pool.token("other", name=pattern)
    assert pool.admit(name, "other").refusal.code == "forbidden"
    pool.token("exact", name=name)
    assert pool.admit(name, "exact").refusal is None


def test_token_for_a_name_does_not_replace_a_running_node(pool):
    pool.join(name="w1", uses_left=2)
    assert pool.admit().refusal.code == "conflict"


@pytest.mark.parametrize(("ephemeral_seconds", "is_admitted"), [(0, False), (60, True)])
def test_only_an_ephemeral_worker_rejoins_with_its_reusable_token(
    pool, ephemeral_seconds, is_admitted
):
    pool.join(is_reusable=True, ephemeral_seconds=ephemeral_seconds)
    pool.mark_down()
    assert (pool.admit().refusal is None) == is_admitted


def test_replacement_keeps_the_reservation_and_revokes_the_old_key(pool):
    pool.join()
    pool.apply(ReserveNode, name="w1", only_for=("team-a",))
    pool.mark_down()
    pool.token("exact", name="w1")
    pool.admit("w1", "exact")
    assert pool.introduce(disk="new").value.only_for == ("team-a",)
    assert pool.state.removed["disk of w1"].revocations == {"k1": b"k1"}
    assert [it.id for it in pool.state.workers["w1"].all_keys().values()] == ["k2"]


def test_changed_labels_wait_for_acceptance(pool):
    assert pool.join(TEAM_A).labels == TEAM_A
    waiting = pool.introduce(labels=TEAM_B).value
    assert (waiting.labels, waiting.requested_labels) == (TEAM_A, TEAM_B)
    assert pool.apply(AcceptLabels, name="w1", labels={"team": "c"}).refusal.code == "conflict"
    accepted = pool.apply(AcceptLabels, name="w1", labels=TEAM_B).value
    assert (accepted.labels, accepted.requested_labels) == (TEAM_B, None)
    assert pool.apply(AcceptLabels, name="w1", labels=TEAM_B).refusal.code == "conflict"


def test_request_ends_when_the_worker_reports_its_labels_again(pool):
    pool.join(TEAM_A)
    assert pool.introduce(labels={}).value.requested_labels == {}
    assert pool.introduce(labels=TEAM_A).value.requested_labels is None


@pytest.mark.parametrize(("reported", "requested"), [({}, None), (TEAM_A, None), (TEAM_B, TEAM_B)])
def test_token_labels_take_precedence(pool, reported, requested):
    worker = pool.join(reported, labels=TEAM_A)
    assert (worker.labels, worker.requested_labels) == (TEAM_A, requested)


def test_label_that_is_in_the_token_and_the_settings_can_be_removed(pool):
    both = TEAM_A | {"gpu": "yes"}
    pool.join(both, labels=both)
    assert pool.introduce(labels=TEAM_A).value.requested_labels == TEAM_A


def test_worker_cannot_choose_labels_by_reporting_that_it_is_joining(pool):
    pool.join(TEAM_A)
    pool.introduce(labels=TEAM_A, joining=True)
    assert pool.introduce(labels=TEAM_B).value.labels == TEAM_A


def test_worker_cannot_change_what_the_cluster_decided(pool):
    before = pool.join(only_for=("team-a",), ephemeral_seconds=60)
    claimed = {"only_for": ("team-b",), "join_token": "u", "instance": "i"}
    assert pool.introduce(**claimed, has_assigned_labels=True).value == before


def test_member_changes_its_own_labels_and_keeps_its_reservation(pool):
    pool.apply(ReserveNode, name="n1", only_for=("team-a",))
    member = pool.introduce("n1", role="voter", labels=TEAM_B).value
    assert (member.labels, member.only_for) == (TEAM_B, ("team-a",))


def test_worker_cannot_change_its_disk_or_claim_that_of_another_node(pool):
    pool.join(uses_left=2)
    assert pool.introduce(disk="another").refusal.code == "conflict"
    pool.admit("w2")
    assert pool.introduce("w2", disk="disk of n1").refusal.code == "conflict"
    assert not pool.state.removed


def test_key_exchange_can_be_repeated_at_every_step(pool):
    pool.introduce()
    for attempt in ("first", "second"):
        assert pool.apply(IssueWorkerKey, name="w1", key=key(attempt)).value == key("first")
    assert pool.apply(ConfirmWorkerKey, name="w1", key="second").refusal.code == "forbidden"
    confirmed = [pool.apply(ConfirmWorkerKey, name="w1", key="first").value for _ in range(2)]
    assert confirmed == [True, False]
    assert pool.apply(IssueWorkerKey, name="w1", key=key("third")).refusal.code == "conflict"
    assert pool.state.workers["w1"].had_cluster_secret
    assert worker_policy(pool.state).exposed_secret == "s1"


def test_rotation_retires_the_old_key_and_its_use_is_reported_once(pool):
    pool.join()
    pool.rotate("next", "k1")
    assert pool.apply(ConfirmWorkerKey, name="w1", key="k1").refusal.code == "forbidden"
    reports = [pool.apply(ReportRetiredKey, name="w1", key=it).value for it in ("next", "k1", "k1")]
    assert reports == [False, True, False]
    assert not worker_policy(pool.state).exposed_secret


def test_cluster_secret_that_a_worker_proves_later_is_remembered_after_its_removal(pool):
    pool.join()
    pool.apply(NoteClusterSecret, name="w1", key_id="s2")
    pool.apply(RemoveNode, name="w1")
    assert pool.state.removed["disk of w1"].had_cluster_secret
    assert worker_policy(pool.state).exposed_secret == "s2"


def test_reseal_reaches_every_key(pool):
    pool.join()
    pool.rotate("next", "k1")
    pool.apply(IssueWorkerKey, name="w1", key=key("pending"), replaces="next")
    values = [Resealed(name=it.name, old=it.sealed, new=b"new") for it in sealed_values(pool.state)]
    assert pool.apply(Reseal, key_id="s2", values=tuple(values)).value == 3
    keys = pool.state.workers["w1"].all_keys().values()
    assert {(it.sealed, it.key_id) for it in keys} == {(b"new", "s2")}


def test_keys_are_required_only_when_every_worker_has_one(pool):
    pool.introduce()
    assert "w1" in pool.apply(RequireWorkerKeys, is_required=True).refusal.message
    pool.rotate("first", "")
    pool.apply(RequireWorkerKeys, is_required=True)
    assert pool.admit("w2", "").refusal.code == "forbidden"
    assert pool.admit("n2", "", role="voter").refusal is None
    pool.apply(RequireWorkerKeys, is_required=False)
    assert pool.admit("w2", "").refusal is None
    assert pool.state.workers["w2"].had_cluster_secret


def test_worker_that_becomes_a_member_loses_its_key(pool):
    pool.join(ephemeral_seconds=60)
    assert pool.introduce(role="observer", disk="journal").value.ephemeral_seconds == 0
    assert "w1" not in pool.state.workers


def test_second_process_gets_a_worker_only_after_the_first_is_down_and_settled(pool):
    pool.join()
    pool.apply(TakeIdentity, name="w1", instance="first")
    run = pool.assign(pool.add_job())
    pool.claim(run)

    def take(instance):
        return pool.apply(TakeIdentity, name="w1", instance=instance).refusal is None

    assert (take("first"), take("second")) == (True, False)
    pool.mark_down()
    assert not take("second")
    pool.now = at(10)
    assert take("second")
    assert pool.state.open_runs[run.id].claimed_by == "first"
    assert not take("third")


def test_secrets_of_assigned_and_scheduled_runs_are_recorded(pool):
    pool.join(TEAM_A)
    pin = GivenSecret(name="PIN", sealed=b"encrypted")
    pool.assign(pool.add_job("manual", "0 0 1 1 *", secrets=("DB",)), secrets=(pin,))
    pool.add_job("scheduled", secrets=("API",))
    pool.add_job("not due", "0 0 1 1 *", secrets=("OTHER",))
    pool.run_until(at(61))
    assert pool.state.workers["w1"].secrets == ("API", "DB", "parameter PIN of job manual")
    assert "n1" not in pool.state.workers


def test_replacement_is_charged_with_the_secrets_of_the_runs_that_it_takes_over(pool):
    pool.join(name="w1", uses_left=2)
    pool.assign(pool.add_job(secrets=("DB",)))
    pool.mark_down()
    pool.admit()
    assert pool.state.workers["w1"].secrets == ("DB",)


@pytest.mark.parametrize("disk", ["disk of w1", ""])
def test_removal_deletes_the_keys_and_remembers_the_secrets(pool, disk):
    pool.token(uses_left=2)
    pool.admit()
    pool.introduce(disk=disk)
    assert not pool.state.removed
    pool.assign(pool.add_job(secrets=("DB",)))
    pool.apply(RemoveNode, name="w1", force=True)
    (record,) = pool.state.removed.values()
    assert (record.secrets, record.join_token, record.revocations) == (("DB",), "t", {"k1": b"k1"})
    assert not record.has_deregistered
    assert (dict(pool.state.workers), list(pool.state.join_tokens)) == ({}, ["t"])


def test_token_is_revoked_only_together_with_the_removal(pool):
    pool.join(is_reusable=True)
    pool.assign(pool.add_job())
    assert pool.apply(RemoveNode, name="w1", revokes_token=True).refusal.code == "conflict"
    assert pool.state.join_tokens
    pool.apply(RemoveNode, name="w1", revokes_token=True, force=True)
    assert not pool.state.join_tokens


@pytest.mark.parametrize("ephemeral_seconds", [0, 60])
def test_only_an_ephemeral_worker_deregisters(pool, ephemeral_seconds):
    pool.join(ephemeral_seconds=ephemeral_seconds)
    pool.apply(RemoveNode, by="node:w1", name="w1", deregisters=True)
    records = [it.has_deregistered for it in pool.state.removed.values()]
    assert records == ([True] if ephemeral_seconds else [])


def test_many_removed_workers_do_not_lift_the_ban_of_a_member(pool, monkeypatch):
    monkeypatch.setattr(nodes, "REMOVED_KEPT", 3)
    pool.introduce("n2", role="voter")
    pool.apply(RemoveNode, name="n2")
    pool.token(is_reusable=True)
    for number in range(4):
        pool.admit()
        pool.introduce(disk=f"d{number}")
        pool.apply(RemoveNode, name="w1")
    assert list(pool.state.removed) == ["disk of n2", "d2", "d3"]


@pytest.mark.parametrize(
    "command",
    [
        IssueWorkerKey(at=NOON, name="nope", key=key("k")),
        ConfirmWorkerKey(at=NOON, name="nope", key="k"),
        NoteClusterSecret(at=NOON, name="nope", key_id="s1"),
        AcceptLabels(at=NOON, name="nope", labels={}),
        ReserveNode(at=NOON, name="nope", only_for=()),
        TakeIdentity(at=NOON, name="nope", instance="i"),
        RevokeJoinToken(at=NOON, token_id="nope"),
        RemoveNode(at=NOON, name="nope", revokes_token=True),
    ],
    ids=lambda it: type(it).__name__,
)
def test_command_refuses_an_unknown_name(pool, command):
    before = pool.state.digest()
    assert pool.do(command).refusal is not None
    assert pool.state.digest() == before
