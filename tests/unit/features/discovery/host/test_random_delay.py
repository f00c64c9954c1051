"""Moves of lines below cronie's RANDOM_DELAY. The host's clock starts at minute 6."""

import pytest

from croncord.features.discovery.host import cron_daemon
from croncord.features.imports.crontab import CRONS
from tests.support.system.sample_host import APP, SampleHost


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(cron_daemon, "CRONS", {**CRONS, "debian": CRONS["cronie"]})
    return SampleHost(tmp_path)


def write(host, minutes, delay=6):
    host.write(APP, f"CRON_TZ=UTC\nRANDOM_DELAY={delay}\n{minutes} * * * * root sync\n")


@pytest.mark.parametrize(
    ("minutes", "delay", "outcome"),
    [
        ("7", 6, "done"),
        ("6", 6, "refused"),
        ("3", 6, "wait"),
        ("2", 6, "wait"),
        ("1", 6, "done"),
        ("2,7", 6, "refused"),
        ("*", 1, "done"),
        ("*/2", 2, "wait"),
    ],
)
def test_a_line_does_not_move_while_cronie_may_be_delaying_a_run(host, minutes, delay, outcome):
    write(host, minutes, delay)
    (draft,) = host.scan(drafts="all").drafts
    assert "delay" not in [it.kind for it in draft.differences]
    assert any("RANDOM_DELAY" in it for it in draft.warnings) == (outcome == "refused")
    (order,) = host.adoptions(APP)
    assert host.move(order).outcome == outcome
    host.wait(7 * 60)
    assert host.move(order).outcome == "done"
    host.wait(53 * 60)
    assert host.move(order, "prepare_release").outcome == outcome.replace("done", "ready")
    assert host.move(order, "release").outcome == outcome.replace("wait", "ready")


def test_a_line_that_is_always_within_its_delay_needs_a_confirmation_and_moves_at_once(host):
    write(host, "*/5")
    assert "delay" in [it.kind for it in host.scan(drafts="all").drafts[0].differences]
    assert host.move(host.adopt(APP), "release").outcome == "done"


def test_a_local_release_never_leaves_a_line_disabled_for_its_delay(host):
    write(host, "7")
    order = host.adopt(APP)
    host.wait(60)
    assert "until 2026-03-04 05:12 UTC; try again" in host.move(order, "release").reason
    host.machine.is_local = True
    assert host.move(order, "release").outcome == "done"
