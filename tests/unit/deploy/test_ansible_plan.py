"""What the Ansible role decides for hosts that were set up in each way, from their files."""

import json
import tomllib
from datetime import UTC, datetime

import pytest
import tomlkit

from croncord.config.loading import load_settings
from croncord.daemon.data_dir import DataDir
from croncord.tls.authority import issue, new_authority, read_authority
from croncord.tls.certificate import check_files
from croncord.tls.node_files import Identity, TlsFiles
from tests.support.ansible_role import plugin

PLAN, SURVEY = plugin("action", "plan"), plugin("action", "survey")
SECRET = "the-secret-of-this-cluster"
CA = "-----BEGIN CERTIFICATE-----\nours\n-----END CERTIFICATE-----"
OLD_ROLE = "# Managed by Ansible. Manual changes are overwritten by the next playbook run.\n"


class Host:
    """The files of a host, and its variables."""

    def __init__(self, directory, name, **wanted):
        self.name, self.etc, self.data = name, directory / name / "etc", directory / name / "data"
        self.cluster, self.service, self.wanted = {}, {}, wanted
        self.etc.mkdir(parents=True)

    def write(self, path, text):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def configure(self, header="", **settings):
        text = header + tomlkit.dumps({"data_dir": str(self.data), **settings})
        self.write(self.etc / "croncord.toml", text)

    def has_run(self, cluster_id="c1", role=None):
        self.write(self.data / "cluster.json", json.dumps({"cluster_id": cluster_id, "role": role}))
        (self.data / "runs").mkdir(exist_ok=True)
        identity = {"name": self.name}
        if role == "worker":
            self.write(self.data / "worker.key", "key")
        else:
            self.write(self.data / "raft/journal", "")
            identity |= {"http": "10.0.0.1:9470", "raft": "10.0.0.1:9471"}
        self.write(self.data / "node.json", json.dumps(identity))

    def by_hand(self, cluster_id="c1", **settings):
        self.has_run(cluster_id)
        self.configure(tls_auto=True, join=["https://10.0.0.9:8470"], **settings)
        for name, text in (
            ("cluster.secret", SECRET),
            ("cluster-ca.pem", CA),
            ("tls/ca.encrypted", ""),
        ):
            self.write(self.data / name, text)
        return self

    def by_old_role(self, role=None, **settings):
        self.has_run(role=role)
        files = {
            "secret_file": "secret",
            "tls_ca": "ca.pem",
            "tls_cert": "cert.pem",
            "tls_key": "key.pem",
        }
        paths = {key: str(self.etc / name) for key, name in files.items()}
        self.configure(OLD_ROLE, raft="0.0.0.0:8471", **paths, **settings)
        self.write(self.etc / "secret", SECRET)
        self.write(self.etc / "ca.pem", CA)
        return self

    def found(self):
        node = plugin("modules", "info").describe(self.etc, self.data)
        service = {
            "unit_user": "root",
            "conflict": "",
            "program": [],
            "is_ready": bool(node["was"]),
        }
        service |= {"is_active": True, "needs_repair": False} | self.service
        return {**node, **service, "cluster": self.cluster}

    def entry(self):
        is_worker = self.wanted.get("role") == "worker"
        place = {"host": self.name, "name": self.name, "data_dir": str(self.data)}
        return {**place, "is_worker": is_worker, "batch": [1, "10%"], "node": self.found()}

    def plan(self, *others, settings=(), contents=(), **variables):
        node = self.found()
        wanted = {
            "host": self.name,
            "name": self.name,
            "role": None,
            "release": "0.8.0-1a2b3c4d",
            "holds_level": False,
            "config_dir": str(self.etc),
            "data_dir": str(self.data),
            "run_as": None,
            "listen": "[::]",
            "address": "n.example",
            "http_port": 8470,
            "raft_port": 8471,
            "tls": True,
            "tls_hosts": None,
            "ca": "",
            "ca_source": "tls",
            "force": False,
            "secret": "",
            "cluster_secret": SECRET,
            "token": "",
            "only_for": None,
            "oidc": {},
            "extra_settings": {},
            "member_settings": {"public_url": None},
            "member_contents": {},
            "settings": {"max_runs": None, "label": None, "tls_mode": None, **dict(settings)},
            "contents": {"accept_secret_file": None, "vault_ca": None, **dict(contents)},
        }
        wanted |= node["kept"] | self.wanted | variables
        return PLAN.Plan(node, survey(self, *others), wanted).result()

    def apply(self, plan):
        """Write the settings as the module does, and return all of them."""
        assert plan["problems"] == []
        files, config = plugin("module_utils", "files"), self.etc / "croncord.toml"
        text = files.with_settings(
            files.text_of(config).removeprefix(OLD_ROLE), plan["node"]["settings"]
        )
        config.write_text(text)
        self.write(self.etc / "ansible.json", json.dumps(plan["node"]["record"]))
        return tomllib.loads(text)


def survey(*hosts, others=(), needs_health=False, holds_level=False):
    entries = [host.entry() for host in hosts]
    return SURVEY.survey(
        entries,
        list(others),
        is_whole=not others,
        needs_health=needs_health,
        holds_level=holds_level,
    )


def answer(**roles):
    nodes = [
        {"name": name, "role": role, "state": "up", "http": f"https://{name}", "credential": "key"}
        for name, role in roles.items()
    ]
    return {"leader": "a", "level": 7, "nodes": nodes}


@pytest.fixture
def host(tmp_path):
    return lambda name="a", **wanted: Host(tmp_path, name, **wanted)


def test_only_hosts_without_any_cluster_found_one(host):
    worker, first, second = host("w", role="worker"), host("a"), host("b")
    assert [it.plan(worker, first)["node"]["action"] for it in (first,)] == ["init"]
    assert survey(worker, first, second)["founder"] == "a"
    unreachable = {"item": "b", "unreachable": True}
    assert "cannot reach b" in survey(first, others=[unreachable])["problems"][0]
    worker.has_run(role="worker")
    assert "w belonged to a cluster" in survey(worker, first)["problems"][0]
    second.by_hand()
    for cluster in (survey(first, second), survey(first, others=[{"item": "b", **second.found()}])):
        assert (cluster["founder"], cluster["contact"]["host"], cluster["problems"]) == (
            "",
            "b",
            [],
        )


def test_a_new_cluster_gets_valid_settings_and_no_secret_or_ca_from_the_role(host):
    new = host()
    plan = new.plan(extra_settings={"output-bytes": 5000})
    new.write(new.data / "cluster.secret", SECRET)
    settings = load_settings(new.apply(plan), {}, None)
    assert (settings.tls_auto, settings.output_bytes) == (True, 5000)
    assert settings.http_url == "https://n.example:8470"
    assert (plan["certificates"], [it for it in plan["files"] if "content" in it]) == ("", [])


def test_hosts_of_different_clusters_are_refused(host):
    first, second = host("a").by_hand(), host("b").by_hand("c2")
    first.cluster, second.cluster = answer(a="leader"), answer(b="leader")
    cluster = survey(first, second)
    assert "different clusters (c1: a; c2: b)" in cluster["problems"][0]
    assert [it["host"] for it in cluster["ready"]] == ["a", "b"], "remove.yml needs the other one"


def test_a_node_that_was_started_with_options_is_refused(host):
    member = host().by_hand()
    member.configure()
    assert "not in its configuration file" in survey(member)["problems"][0]


def test_removed_and_unlisted_nodes_are_distinguished_and_only_members_are_believed(host):
    first, gone, worker = host("a").by_hand(), host("b").by_hand(), host("w", role="worker")
    first.cluster, worker.cluster = answer(a="leader", c="follower"), answer(w="leader")
    cluster = survey(worker, first, gone)
    assert (cluster["removed"], cluster["elsewhere"]) == (["b"], ["c"])


def test_an_upgrade_needs_every_member(host):
    first = host().by_hand()
    first.cluster = answer(a="leader", b="follower", w="worker")
    first.cluster["nodes"][2]["state"] = "down"
    assert survey(first, needs_health=True)["problems"] == []
    first.cluster["nodes"][1]["state"] = "down"
    assert "b is down" in survey(first, needs_health=True)["problems"][0]


def test_an_upgrade_starts_with_members_whose_program_does_not_run(host):
    first, broken = host("a").by_hand(), host("b").by_hand()
    broken.service = {"is_ready": False, "needs_repair": True}
    first.cluster = answer(a="leader", b="follower")
    first.cluster["nodes"][1]["state"] = "down"
    assert survey(first, broken, needs_health=True, holds_level=True)["problems"] == []

    first.cluster, first.service = {}, {"is_ready": False}
    assert survey(first, broken, needs_health=True)["problems"] == []
    (problem,) = survey(first, broken, needs_health=True, holds_level=True)["problems"]
    assert "cannot be held" in problem
    first.service["is_active"] = False
    assert "a is not ready" in survey(first, broken, needs_health=True)["problems"][0]


@pytest.mark.parametrize(
    ("batch", "sizes"),
    [([1, "10%"], [1, *[2] * 9, 1]), ("25%", [5] * 4), ("15", [15, 5]), (0, [20])],
)
def test_the_leader_restarts_last_and_then_the_workers_in_batches(batch, sizes):
    def entry(name, *, is_worker):
        return {
            "host": name,
            "name": name,
            "is_worker": is_worker,
            "batch": batch,
            "node": {"was": ""},
        }

    hosts = [entry(f"w{n}", is_worker=True) for n in range(20)]
    turns = SURVEY.turns([*hosts, entry("a", is_worker=False), entry("b", is_worker=False)], "a")
    assert (turns[:2], list(map(len, turns[2:]))) == ([["b"], ["a"]], sizes)


@pytest.mark.parametrize("settings", [{}, {"tls_mode": "allow"}])
def test_an_adopted_node_keeps_its_settings_secret_and_ca(host, settings):
    member = host().by_hand(label=["x=y"], max_runs=3)
    before = member.found()["settings"]
    plan = member.plan(settings=settings)
    assert member.apply(plan) == before | settings
    assert (plan["files"], plan["certificates"], plan["terms"]["labels"]) == ([], "", None)


def test_default_and_empty_values_are_applied_to_an_adopted_node(host):
    cleared = {"trusted_proxies": ["10.0.0.0/8"], "label": ["x=y"], "vault_ca": "/ca.pem"}
    member = host().by_hand(role="voter", run_jobs=False, max_runs=3, tls_host=["old"], **cleared)
    given = {
        "role": "auto",
        "tls_hosts": [],
        "settings": {"max_runs": 0, "label": {}},
        "member_settings": {"run_jobs": "yes", "trusted_proxies": []},
        "contents": {"vault_ca": ""},
    }
    plan = member.plan(**given)
    settings = member.apply(plan)
    applied = {"role": "auto", "run_jobs": True, "max_runs": 0, "tls_host": ["a"]}
    assert settings.items() >= applied.items()
    assert (settings.keys() & cleared.keys(), plan["terms"]["labels"]) == (set(), {})
    assert member.plan(**given) == plan


@pytest.mark.parametrize("own", [{}, {"container_runtime": "docker"}])
def test_volumes_are_applied_wherever_the_node_has_a_runtime(host, own):
    member = host().by_hand(**own)
    settings = member.apply(member.plan(settings={"container_volume": ["/srv"]}))
    assert ("container_volume" in settings) == bool(own)


def test_the_role_deletes_only_the_settings_that_it_has_set(host):
    member = host().by_hand(max_runs=3)
    before = member.found()["settings"]
    given = {"settings": {"label": ["a=b"]}, "extra_settings": {"output_bytes": 5}}
    assert member.apply(member.plan(**given)) == before | {"label": ["a=b"], "output_bytes": 5}
    assert member.apply(member.plan()) == before
    assert "max_runs" not in member.apply(member.plan(extra_settings={"max_runs": None}))


def test_an_address_stays_when_the_inventory_no_longer_passes_it_through(host):
    member = host().by_hand()
    member.apply(member.plan(extra_settings={"http": "10.0.0.1:1"}))
    assert member.apply(member.plan())["http"] == "10.0.0.1:1"


def test_a_changed_http_port_leaves_raft_on_its_own_network(host):
    member = host().by_hand(raft="10.9.0.1:8471", advertise_http="https://a.example:9470")
    before = member.found()["settings"]
    changed = {"http": "10.0.0.1:443", "advertise_http": "https://a.example:443"}
    assert member.apply(member.plan(http_port=443)) == before | changed


def test_a_certificate_that_was_placed_on_a_new_host_is_used_and_stays(host):
    member, worker = host(), host("w", role="worker")
    own = {"tls_cert": f"{member.etc}/cert.pem", "tls_key": f"{member.etc}/key.pem"}
    member.configure(**own)
    plan = member.plan()
    assert (member.apply(plan).items() >= own.items(), plan["files"]) == (True, [])
    member.has_run()
    assert (worker.plan(member)["problems"], worker.plan(member)["certificates"]) == ([], "")


def test_no_cluster_is_founded_on_a_host_whose_restore_was_interrupted(host):
    member = host()
    member.write(member.data / "restoring", "")
    assert survey(member)["founder"] == ""


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("introduced", ""),
        ("raft/snapshot", ""),
        ("cluster.json", '{"cluster_id": "c1"}'),
        ("cluster.json", '{"cluster_id": "c1", "joins_anew": true}'),
        ("cluster.secret", SECRET),
    ],
)
def test_the_role_and_the_node_agree_whether_a_directory_is_new(host, name, content):
    member = host()
    member.write(member.data / name, content)
    assert (survey(member)["founder"] == "") == DataDir(member.data).had_state


def test_a_truncated_secret_is_replaced_with_that_of_another_member(host):
    damaged, intact = host("a").by_hand(), host("b").by_hand()
    damaged.write(damaged.data / "cluster.secret", SECRET[:5])
    assert survey(damaged, intact)["holder"]["host"] == "b"
    plan = damaged.plan(intact)
    assert (plan["problems"], [it["content"] for it in plan["files"]]) == ([], [SECRET])


@pytest.mark.parametrize(("release", "no_tls"), [("0.8.0-1a2b3c4d", True), ("0.7.0-1a2b", None)])
def test_a_cluster_without_tls_gets_no_tls_if_its_release_has_that_setting(host, release, no_tls):
    member = host()
    assert member.apply(member.plan(tls=False, release=release)).get("no_tls") is no_tls
    assert "no_tls" not in member.apply(member.plan())


def test_adoption_keeps_tls_that_an_address_implies_and_makes_no_choice_for_a_plain_node(host):
    member = host()
    member.has_run()
    member.configure(http="10.0.0.1:9470", raft="10.0.0.1:9471")
    assert not survey(member)["default_tls"]
    assert "no_tls" not in member.plan(tls=False)["node"]["settings"]
    for name in ("ca.pem", "tls/ca.encrypted"):
        member.write(member.data / name, CA)
    assert survey(member)["has_auto_tls"]
    assert member.apply(member.plan())["tls_auto"]


def test_a_node_of_the_older_role_keeps_its_secret_file_and_manual_settings(host):
    member = host().by_old_role(public_url="https://old", output_bytes=5, oidc_issuer="https://sso")
    plan = member.plan(ca=CA)
    settings = member.apply(plan)
    assert (settings["secret_file"], settings["output_bytes"]) == (f"{member.etc}/secret", 5)
    assert not settings.keys() & {"public_url", "oidc_issuer", "tls_auto"}
    assert plan["certificates"] == "node"
    assert [it["content"] for it in plan["files"] if "content" in it] == [SECRET]
    assert member.plan(ca=CA, extra_settings={"tls_auto": True})["certificates"] == "ca_key"


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"secret": "another-secret-for-the-cluster"}, "differs from the requested one"),
        ({"ca": CA.replace("ours", "other")}, "is not this cluster's CA"),
        ({"tls": False}, "croncord_tls_mode=allow"),
        ({"extra_settings": {"tls_auto": False}}, "their CA is not in"),
        ({"extra_settings": {"secret_file": "/x"}}, "Use croncord_secret"),
        ({"name": "b"}, "cannot be renamed"),
        ({"data_dir": "/srv/empty"}, "Correct croncord_data_dir"),
        ({"contents": {"vault_ca": "/etc/ca.pem"}}, "not a path"),
    ],
)
def test_what_would_cut_a_node_off_is_refused(host, variables, message):
    (problem,) = host().by_hand().plan(**variables)["problems"]
    assert message in problem


def test_a_missing_secret_or_ca_is_never_replaced(host):
    member = host().by_old_role()
    assert "their CA is not in" in member.plan()["problems"][0]
    (member.etc / "secret").unlink()
    assert "secret is missing" in member.plan(ca=CA, cluster_secret="")["problems"][0]


def test_a_rotation_writes_the_secret_where_the_node_has_it(host):
    member, new = host().by_hand(), "the-next-secret-of-the-cluster"
    plan = member.plan(contents={"accept_secret_file": new})
    member.apply(plan)
    member.write(member.etc / "accept-secret", new)
    plan = member.plan(secret=new, contents={"accept_secret_file": SECRET})
    written = {it["path"]: it["content"] for it in plan["files"]}
    assert written == {f"{member.etc}/accept-secret": SECRET, f"{member.data}/cluster.secret": new}
    assert plan["problems"] == []


@pytest.mark.parametrize(
    ("credential", "gets_secret"), [("secret", True), ("key", False), (None, False)]
)
def test_only_the_cluster_decides_whether_a_worker_gets_the_secret(host, credential, gets_secret):
    member, worker = host().by_old_role(), host("w", role="worker").by_old_role("worker")
    if credential:
        member.cluster = answer(a="leader", w="worker")
        member.cluster["nodes"][1]["credential"] = credential
    plan = worker.plan(member, ca=CA, token="admin", contents={"accept_secret_file": "second"})
    assert any("content" in it for it in plan["files"]) == gets_secret
    assert (plan["certificates"] == "node") == gets_secret
    assert ("secret_file" in worker.apply(plan)) == (credential != "key")


@pytest.mark.parametrize("release", ["0.6.0-1a2b3c4d", "croncord_0.6.0+deb12_amd64.deb"])
def test_an_unsupported_release_is_not_installed(host, release):
    (problem,) = host().plan(release=release)["problems"]
    assert "use the playbooks of that release" in problem


@pytest.mark.parametrize(
    ("level", "release", "holds_level", "is_refused"),
    [
        (6, "0.8.0-1a2b3c4d", False, True),
        (6, "croncord=0.70.0", False, True),
        (6, "croncord", False, True),
        (6, "0.7.0", True, True),
        (6, "0.7.0", False, False),
        (6, "croncord_0.7.0~dev1+g255342a4+deb12_amd64.deb", False, False),
        (7, "0.8.0-1a2b3c4d", True, False),
        (7, "croncord-0.7.0", True, False),
    ],
)
def test_a_rolling_upgrade_needs_feature_level_7(host, level, release, holds_level, is_refused):
    member = host().by_hand()
    member.cluster = answer(a="leader") | {"level": level}
    problems = member.plan(release=release, holds_level=holds_level)["problems"]
    assert ["systemctl stop croncord" in it for it in problems] == ([True] if is_refused else [])


def test_stopped_members_are_upgraded_at_any_feature_level(host):
    member = host().by_hand()
    member.service = {"is_ready": False, "is_active": False}
    plan = member.plan()
    assert (plan["problems"], plan["must_start"]) == ([], True)


def test_the_role_and_the_product_accept_each_others_certificates(tmp_path):
    signing, now = plugin("action", "certificate"), datetime.now(UTC)
    products = new_authority(now)
    hosts = ["N1.example.", "[2001:db8::1]"]
    args = {"name": "n 1", "hosts": hosts, "days": 397, "renew_days": 30, "present": ""}
    args |= {"keeps_names": False, "is_in_place": True}
    for ca in (
        signing.load_or_create_ca(tmp_path),
        (products.pem.decode(), products.key_pem.decode()),
    ):
        files = TlsFiles(cert=tmp_path / "c", key=tmp_path / "k", ca=tmp_path / "a")
        issued = signing.node_certificate(ca, args)
        for path, text in zip((files.cert, files.key, files.ca), (*issued, ca[0]), strict=True):
            path.touch(0o600)
            path.write_text(text)
        check_files(files, Identity(name="n 1", host="n1.example"), now)
        older = issue(read_authority(*map(str.encode, ca)), "n 1", hosts, now, days=397)[0].decode()
        for changes, is_renewed in (
            ({}, False),
            ({"hosts": hosts[:1]}, True),
            ({"hosts": hosts[:1], "keeps_names": True}, False),
            ({"renew_days": 400}, True),
            ({"is_in_place": False}, True),
        ):
            issued = signing.node_certificate(ca, args | {"present": older} | changes)
            assert (issued is not None) == is_renewed
