"""Automatic TLS: a member issues and renews its certificate from the CA that it holds encrypted."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509

from croncord.config.loading import load_settings
from croncord.config.settings import Settings
from croncord.daemon.auto_tls import AutoTls
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.renewal import Renewal, load_tls
from croncord.errors import ConfigError
from croncord.node.vault import SecretVault
from croncord.tls.authority import hosts_of, new_authority
from tests.support.manual_clock import ManualClock

NOW = datetime.now(UTC)  # OpenSSL checks the certificates against the real time
OLD, NEW = b"the old cluster secret", b"the new cluster secret"


def settings_of(path, **fields):
    addresses = {"http": "10.0.0.1:8470", "raft": "10.0.0.1:8471"}
    return Settings(**{"name": "n1", "data_dir": path, "tls_auto": True, **addresses, **fields})


def start(path, at=NOW, secrets=(OLD,), **fields):
    vault = SecretVault(secrets[0], accepted=secrets[1:])
    return AutoTls(settings_of(path, **fields), DataDir(path), vault, at)


def certificate_of(auto):
    return x509.load_pem_x509_certificate(auto.files.cert.read_bytes())


def test_a_restart_keeps_the_ca_and_the_certificate(tmp_path):
    first = start(tmp_path)
    issued = certificate_of(first)
    second = start(tmp_path, NOW + timedelta(days=59))
    assert (second.ca_pem, certificate_of(second)) == (first.ca_pem, issued)


def test_the_key_of_the_ca_is_in_no_file_in_plain_text(tmp_path):
    key_line = start(tmp_path).ca_pem.splitlines()[2].encode()
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert {path.name for path in files} == {"ca.encrypted", "node.pem", "cluster-ca.pem"}
    assert not [path for path in files if key_line in path.read_bytes()]
    assert {path.stat().st_mode & 0o777 for path in files} == {0o600}


@pytest.mark.parametrize("days", [61, 400, -2])
def test_a_start_replaces_a_certificate_that_is_due_expired_or_not_yet_valid(tmp_path, days):
    start(tmp_path)
    later = NOW + timedelta(days=days)
    renewed = certificate_of(start(tmp_path, later))
    assert renewed.not_valid_before_utc <= later
    assert renewed.not_valid_after_utc > later + timedelta(days=89)


def test_the_certificate_follows_the_address_and_the_additional_hosts(tmp_path):
    start(tmp_path)
    moved = start(
        tmp_path,
        http="0.0.0.0:8470",
        advertise_http="https://N1.example.com:8470",
        tls_host=("gateway.example.com", "fd00::1"),
        public_url="https://cron.example.com/cron",
    )
    hosts = set(hosts_of(certificate_of(moved)))
    assert hosts >= {"n1.example.com", "gateway.example.com", "fd00::1", "cron.example.com"}
    assert not hosts & {"10.0.0.1", "0.0.0.0"}  # noqa: S104
    with pytest.raises(ConfigError, match="neither a host name nor an address"):
        start(tmp_path, tls_host=("https://gateway.example.com",))


def test_a_damaged_certificate_is_replaced(tmp_path):
    start(tmp_path).files.cert.write_bytes(b"")
    assert "10.0.0.1" in hosts_of(certificate_of(start(tmp_path)))


def test_the_ca_survives_a_rotation_of_the_cluster_secret(tmp_path):
    ca = start(tmp_path).ca_pem
    with pytest.raises(ConfigError, match="cannot decrypt the CA") as refused:
        start(tmp_path, secrets=(NEW,))
    assert "--accept-secret-file" in refused.value.hint
    for secrets in ((OLD, NEW), (NEW, OLD), (NEW,)):
        assert start(tmp_path, secrets=secrets).ca_pem == ca


def test_a_member_of_several_creates_no_ca_of_its_own(tmp_path):
    DataDir(tmp_path).store_cluster_record(ClusterRecord(members={"n2": "10.0.0.2:8471"}))
    with pytest.raises(ConfigError, match="all members must use the same one"):
        start(tmp_path)


def test_a_ca_from_init_tls_is_imported_and_its_key_file_deleted(tmp_path):
    start(tmp_path)
    other = new_authority(NOW)
    (tmp_path / "tls/ca.key").write_bytes(other.key_pem)
    with pytest.raises(ConfigError, match=r"ca\.pem"):
        start(tmp_path)
    (tmp_path / "tls/ca.pem").write_bytes(other.pem)
    start(tmp_path)
    assert not (tmp_path / "tls/ca.key").exists()
    certificate_of(start(tmp_path)).verify_directly_issued_by(other.certificate)
    assert DataDir(tmp_path).authority_file.read_bytes() == other.pem


def test_the_end_of_the_ca_stops_renewals_and_is_named(tmp_path):
    start(tmp_path)
    near_the_end = NOW + timedelta(days=3640)
    assert not start(tmp_path, near_the_end).renew(near_the_end + timedelta(hours=1))
    with pytest.raises(ConfigError, match="the cluster's CA expired on"):
        start(tmp_path, NOW + timedelta(days=3651))


async def test_a_running_node_renews_and_retries_after_a_failed_write(tmp_path, caplog):
    clock = ManualClock(NOW - timedelta(hours=2))
    auto = start(tmp_path, NOW - timedelta(days=60, hours=1, minutes=30))
    tls = load_tls(settings_of(tmp_path), auto.files, clock)
    renewal = Renewal(data_dir=tmp_path, reread=None, clock=clock)
    renewal.track_certificate(tls, auto)
    first_end, first_contexts = tls.expires_at, tls.contexts
    watching = asyncio.create_task(renewal.watch_expiry())
    await asyncio.sleep(0)
    (tmp_path / "tls/.node.pem.new").mkdir()
    await clock.advance(3600)
    assert tls.expires_at == first_end
    assert "could not renew the TLS certificate" in caplog.text
    (tmp_path / "tls/.node.pem.new").rmdir()
    await clock.advance(3600)
    watching.cancel()
    assert tls.expires_at > NOW + timedelta(days=89)
    assert tls.contexts is not first_contexts


def test_a_removed_member_deletes_the_ca(tmp_path):
    start(tmp_path)
    DataDir(tmp_path).leave(name="n1", at=NOW)
    assert not (tmp_path / "tls").exists()


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"tls_auto": True, "tls_cert": "c", "tls_key": "k"}, "cannot be used together"),
        ({"tls_host": ["a.example.com"]}, "tls_host is set, but tls_auto is not"),
    ],
)
def test_contradicting_settings_are_rejected(tmp_path, flags, message):
    with pytest.raises(ConfigError, match=message):
        load_settings({"data_dir": str(tmp_path), **flags}, {}, None)
