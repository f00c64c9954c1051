import re
from pathlib import Path

import pytest

from croncord.config.loading import load_settings
from croncord.config.node_identity import NodeIdentity, StoredIdentity
from croncord.config.settings import Settings, read_secret
from croncord.errors import ConfigError
from tests import ROOT

PEERS = [
    "n1=127.0.0.1:1,http://127.0.0.1:2",
    "n2=127.0.0.1:3,http://127.0.0.1:4",
]

OIDC = {"oidc_issuer": "https://sso", "oidc_client_id": "c", "oidc_group": ["ops=admin"]}


def load(flags=None, environment=None, file=None):
    return load_settings(flags or {}, environment or {}, file)


def test_a_flag_wins_over_the_environment_and_that_over_the_file(tmp_path):
    file = tmp_path / "croncord.toml"
    file.write_text('name = "file"\nmax-runs = 1\nlog-level = "debug"\n')
    settings = load({"name": "flag"}, {"CRONCORD_NAME": "env", "CRONCORD_MAX_RUNS": "2"}, file)
    assert (settings.name, settings.max_runs, settings.log_level) == ("flag", 2, "debug")
    assert settings.http == "127.0.0.1:8470"


@pytest.mark.parametrize(
    ("given", "urls", "http", "advertised"),
    [
        ({}, ("http://127.0.0.1:1",), "127.0.0.7:90", "http://n1.example"),
        ({}, (), "127.0.0.1:8470", ""),  # nobody else has to reach it
        ({"http": "127.0.0.1:80"}, ("http://127.0.0.1:1",), "127.0.0.1:80", ""),
    ],
)
def test_what_is_not_given_is_what_the_data_directory_knows(given, urls, http, advertised):
    known = NodeIdentity(name="n1", http="127.0.0.7:90", advertise_http="http://n1.example")
    settings = load_settings(given, {}, None, place_of=lambda _: StoredIdentity(known, urls))
    assert (settings.name, settings.http, settings.advertise_http) == ("n1", http, advertised)


def test_an_address_that_this_machine_has_no_more_is_replaced_by_one_that_others_reach():
    known = NodeIdentity(name="n1", http="192.0.2.1:90", raft="192.0.2.1:91")  # nobody's, RFC 5737
    place = StoredIdentity(known, ("http://127.0.0.1:1",))
    settings = load_settings({}, {}, None, place_of=lambda _: place)
    assert (settings.http, settings.raft) == ("127.0.0.1:90", "127.0.0.1:91")


def test_another_name_than_that_of_the_data_directory_is_refused_with_both(tmp_path):
    known = StoredIdentity(NodeIdentity(name="n1"))
    flags = {"name": "n2", "data_dir": tmp_path}
    with pytest.raises(
        ConfigError, match=f"name is 'n2', but the data directory {tmp_path} belongs to node 'n1'"
    ):
        load_settings(flags, {}, None, place_of=lambda _: known)


def test_a_node_finds_its_own_addresses_among_the_peers(tmp_path):
    flags = {"name": "n2", "peer": PEERS, "secret_file": str(tmp_path / "secret")}
    settings = load(flags)
    assert (settings.http_url, settings.raft_address) == ("http://127.0.0.1:4", "127.0.0.1:3")
    assert load({**flags, "advertise_http": "https://n2/"}).http_url == "https://n2"


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        ({"http": "localhost"}, ["http", "HOST:PORT"]),
        ({"http": "127.0.0.1:0"}, ["http"]),
        ({"http": "127.0.0.1:1", "raft": "127.0.0.1:1"}, ["http and raft"]),
        ({"http": "0.0.0.0:8470"}, ["http listens on 0.0.0.0:8470", "secret"]),
        ({"name": "n1", "peer": PEERS}, ["peers", "secret"]),
        ({"name": "n9", "peer": PEERS, "secret_file": "s"}, ["n9", "n1, n2"]),
        ({"name": "a/b"}, ["name", "a/b", "not a valid node name"]),
        ({"name": "n1", "peer": ["n1=x"]}, ["NAME=RAFT_ADDR,HTTP_URL"]),
        ({"name": "n1", "peer": [PEERS[0], PEERS[0]]}, ["duplicate"]),
        ({"label": ["gpu"]}, ["label", "KEY=VALUE"]),
        ({"trusted_proxies": ["lb.example"]}, ["trusted_proxies", "lb.example"]),
        ({"trusted_proxies": ["10.0.0.1/8"]}, ["trusted_proxies", "host bits"]),
        ({"public_url": "cron.example"}, ["public_url", "not a valid http or https URL"]),
        ({"max_runs": -1}, ["max_runs", "-1"]),
        ({"log_level": "loud"}, ["log_level"]),
        ({"join": ["n1:8470"]}, ["join", "'n1:8470'", "not an HTTP or HTTPS URL"]),
        (
            {"name": "n1", "peer": PEERS, "secret_file": "s", "join": ["http://x"]},
            ["join and peer"],
        ),
        ({"tls_cert": "c"}, ["tls_cert is set, but tls_key and tls_ca are not"]),
        ({"tls_key": "k", "tls_ca": "a"}, ["tls_key is set, but tls_cert is not"]),
        ({"tls_mode": "allow"}, ["tls_mode is allow", "no TLS certificate"]),
        ({"tls_mode": "maybe"}, ["tls_mode"]),
        ({"advertise_http": "n1.example.com"}, ["advertise_http", "n1.example.com"]),
        (
            {"oidc_group": ["ops=admin"]},
            ["oidc_group is set, but oidc_client_id and oidc_issuer"],
        ),
        (OIDC | {"oidc_issuer": "http://sso.example"}, ["oidc_issuer", "not an HTTPS URL"]),
        (OIDC | {"oidc_issuer": "https://["}, ["oidc_issuer", "not an HTTPS URL"]),
        (OIDC | {"oidc_group": []}, ["no role is configured for single sign-on users"]),
        (OIDC | {"oidc_group": ["ops"]}, ["'ops' is not GROUP=ROLE"]),
        (OIDC | {"oidc_default_role": "god"}, ["oidc_default_role"]),
    ],
)
def test_impossible_settings_are_refused_with_the_setting_and_its_value(flags, words):
    with pytest.raises(ConfigError) as caught:
        load(flags)
    for word in words:
        assert word in str(caught.value)


def test_a_node_that_was_in_a_cluster_is_advised_to_use_its_old_secret(tmp_path):
    alone = {"data_dir": str(tmp_path), "http": "0.0.0.0:8470"}
    joins = alone | {"join": ["http://127.0.0.1:8470"]}
    with pytest.raises(ConfigError) as caught:
        load(alone)
    assert "Create one" in caught.value.hint
    assert load(joins).secret_file is None
    (tmp_path / "raft/journal").mkdir(parents=True)
    for flags in (alone, joins):
        with pytest.raises(ConfigError) as caught:
            load(flags)
        assert caught.value.hint == "Start this node with the same --secret-file as before."
    (tmp_path / "removed.json").touch()
    load(joins)  # the start says that it was removed


@pytest.mark.parametrize(
    ("saved", "setting", "value"),
    [
        ("max_runs = 8".encode("utf-8-sig"), "max_runs", 8),
        ("max_runs = 8\r\n".encode("utf-16"), "max_runs", 8),
        (b'http = " 127.0.0.1:8000 "', "http", "127.0.0.1:8000"),
        (b'label = ["site = koeln", "rack=b2"]', "labels", {"site": "koeln", "rack": "b2"}),
        (b'label = ["site=koeln, rack=b2"]', "labels", {"site": "koeln", "rack": "b2"}),
    ],
)
def test_a_settings_file_accepts_the_usual_spellings(tmp_path, saved, setting, value):
    file = tmp_path / "croncord.toml"
    file.write_bytes(saved)
    assert getattr(load(file=file), setting) == value


@pytest.mark.parametrize(
    ("saved", "said"),
    [
        (
            "# für alle\n".encode("latin1"),
            r"croncord.toml: line 1 is not valid UTF-8 text",
        ),
        (b'log_level = "LOUD"', "log_level: 'LOUD' is not one of debug, info, warning, error"),
        (b'http = "http://127.0.0.1:8000/"', "http: 'http://127.0.0.1:8000/' is a URL"),
        (b"x = " + b"[" * 100_000, "croncord.toml is nested too deeply"),
    ],
)
def test_a_file_of_settings_is_refused_with_the_cause(tmp_path, saved, said):
    file = tmp_path / "croncord.toml"
    file.write_bytes(saved)
    with pytest.raises(ConfigError, match=re.escape(said)):
        load(file=file)


@pytest.mark.parametrize(
    ("text", "labels"),
    [
        ("site=koeln, rack=b2", {"site": "koeln", "rack": "b2"}),
        ("site=koeln,rack=b2", {"site": "koeln", "rack": "b2"}),
        ("site=koeln rack=b2,b3", {"site": "koeln", "rack": "b2,b3"}),
        ("site=New York", {"site": "New York"}),
    ],
)
def test_labels_in_the_environment_have_commas_or_blanks_between_them(text, labels):
    assert load(environment={"CRONCORD_LABEL": text}).labels == labels


def test_only_a_member_can_be_set_to_run_no_jobs():
    environment = {"CRONCORD_RUN_JOBS": "false"}
    assert not load(environment=environment).run_jobs
    with pytest.raises(ConfigError, match="workers only run jobs"):
        load({"role": "worker"}, environment)


def test_a_tilde_is_the_home_directory_unless_one_is_there_by_that_name(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    assert load({"data_dir": "~/croncord"}).data_dir == tmp_path / "home/croncord"
    (tmp_path / "~/croncord").mkdir(parents=True)
    assert load({"data_dir": "~/croncord"}).data_dir == tmp_path / "~/croncord"


def test_an_unknown_key_in_the_file_is_refused_with_the_list_of_known_ones(tmp_path):
    file = tmp_path / "croncord.toml"
    file.write_text("colour = 1\n")
    with pytest.raises(ConfigError, match="colour") as caught:
        load(file=file)
    assert "data_dir" in caught.value.hint


@pytest.mark.parametrize(
    ("content", "mode", "word"),
    [
        (None, 0o600, "No such file"),
        ("short", 0o600, "5 characters"),
        ("x" * 32, 0o644, "other users"),
    ],
)
def test_a_secret_must_exist_be_long_and_be_private(tmp_path: Path, content, mode, word):
    path = tmp_path / "secret"
    if content is not None:
        path.write_text(content)
        path.chmod(mode)
    with pytest.raises(ConfigError, match=word):
        read_secret(path)


def test_a_secret_has_no_byte_order_mark(tmp_path):
    path = tmp_path / "secret"
    path.write_bytes(b"\xef\xbb\xbf" + b"x" * 32 + b"\r\n")
    path.chmod(0o600)
    assert read_secret(path) == b"x" * 32


def test_paths_do_not_depend_on_where_a_process_works(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    assert load({"data_dir": "here"}).data_dir == tmp_path / "here"


@pytest.mark.parametrize(
    ("given", "plain", "allowed", "required"),
    [
        ({}, "http://127.0.0.1:8470", "http://127.0.0.1:8470", "https://127.0.0.1:8470"),
        ({"peer": PEERS}, "http://127.0.0.1:2", "http://127.0.0.1:2", "https://127.0.0.1:2"),
        (
            {"peer": ["n1=127.0.0.1:1,https://127.0.0.1:2"]},
            "https://127.0.0.1:2",
            "http://127.0.0.1:2",
            "https://127.0.0.1:2",
        ),
        ({"advertise_http": "http://n1"}, "http://n1", "http://n1", "https://n1:80"),
        ({"advertise_http": "https://n1/"}, "https://n1", "https://n1", "https://n1"),
        ({"advertise_http": "http://[::1]"}, "http://[::1]", "http://[::1]", "https://[::1]:80"),
    ],
)
def test_the_address_a_node_is_known_by_follows_its_tls(given, plain, allowed, required):
    given = {"name": "n1", "secret_file": "s", **given}
    certified = given | {"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}
    assert load(given).http_url == plain
    assert load(certified | {"tls_mode": "allow"}).http_url == allowed
    assert load(certified).http_url == required


@pytest.mark.parametrize(
    ("http", "local"),
    [
        ("10.0.0.1:8470", "http://10.0.0.1:8470"),
        ("0.0.0.0:1", "http://127.0.0.1:1"),
        ("[::]:1", "http://[::1]:1"),
        ("[fd00::1]:1", "http://[fd00::1]:1"),
    ],
)
def test_programs_on_the_same_machine_get_a_url_that_answers(tmp_path, http, local):
    assert Settings(name="n1", data_dir=tmp_path, http=http).local_url == local


def test_a_joining_node_receives_the_ca_and_keeps_it(tmp_path):
    certified = {"tls_cert": "c", "tls_key": "k", "data_dir": str(tmp_path)}
    load({**certified, "join": ["https://127.0.0.1:1"]})
    with pytest.raises(ConfigError, match="tls_ca is not"):
        load(certified)
    (tmp_path / "cluster-ca.pem").touch()
    load(certified)


@pytest.mark.parametrize(
    ("role", "files", "needs_secret"),
    [
        ("worker", [], False),
        ("worker", ["worker.key"], False),
        ("auto", ["worker.key"], False),
        ("auto", [], True),
        ("worker", ["worker.key", "raft/journal"], True),
    ],
)
def test_only_members_need_the_cluster_secret_on_a_network(tmp_path, role, files, needs_secret):
    (tmp_path / "raft").mkdir()
    for name in files:
        (tmp_path / name).touch()
    flags = {"data_dir": str(tmp_path), "role": role, "http": "192.0.2.1:8470"}
    if needs_secret:
        with pytest.raises(ConfigError, match="a cluster secret is required"):
            load(flags)
    else:
        assert load(flags).secret_file is None


def test_choices_ignore_case(tmp_path):
    file = tmp_path / "croncord.toml"
    file.write_text('log_level = "INFO"')
    settings = load({}, {"CRONCORD_LOG_FORMAT": "JSON"}, file)
    assert (settings.log_level, settings.log_format) == ("info", "json")


def test_examples_in_the_packaged_configuration_are_valid(tmp_path):
    text = (ROOT / "deploy/packages/croncord.toml").read_text()
    file = tmp_path / "croncord.toml"
    file.write_text(re.sub(r"(?m)^# (?=(container_\w+|vault_\w+|secret_command) =)", "", text))
    assert load_settings({}, {}, file).capabilities == (
        "containers",
        "vault",
        "secret-command:pass",
    )
