"""Each cron reads the same line in its own way."""

import tomllib
from pathlib import Path

import pytest

from croncord.features.imports.crontab import CRONS, Entry, Refusal, cron_of, read_crontab

LINES = Path(__file__).parents[4] / "data" / "crontabs" / "lines.toml"
CASES = tomllib.loads(LINES.read_text("utf-8"))["crontab"]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_a_crontab_means_what_it_means_to_its_cron(case):
    system, cron = case.get("system", False), CRONS.get(case.get("cron"))
    if cron is None:
        cron = cron_of(case["text"], system=system, likely=CRONS["debian"])
        assert cron is CRONS[case.get("read_as", "debian")]
    lines = read_crontab(case["text"], system=system, cron=cron)
    entries = [line for line in lines if isinstance(line, Entry)]
    assert [[e.schedule, e.user, e.command] for e in entries] == case.get("jobs", [])
    refused = [line.line for line in lines if isinstance(line, Refusal)]
    assert refused == case.get("refused", [])
    for entry in entries:
        assert case.get("remark", "") in "; ".join(entry.notes)
        assert entry.timezone == case.get("timezone", "")
        assert entry.environment == case.get("environment", {})


def test_a_machines_own_cron_is_taken_where_no_other_takes_more():
    text = "0 3 * * * a\nnothing that any cron takes\n"
    for cron in CRONS.values():
        assert cron_of(text, system=False, likely=cron) is cron


def zones_of(text, likely):
    lines = read_crontab(text, system=False, cron=cron_of(text, system=False, likely=likely))
    return [it.timezone for it in lines if isinstance(it, Entry)]


@pytest.mark.parametrize("likely", CRONS)
@pytest.mark.parametrize("empty", ['""', "''", ""])
def test_an_empty_zone_returns_to_the_default(likely, empty):
    zones = ["America/Denver", "Asia/Tokyo", empty, "Europe/Rome"]
    text = "".join(f"CRON_TZ={it}\n7 3 * * * a\n" for it in zones)
    assert zones_of(text, CRONS[likely]) == ["America/Denver", "Asia/Tokyo", "", "Europe/Rome"]


@pytest.mark.parametrize("likely", CRONS)
@pytest.mark.parametrize("rejected", ["CRON_TZ=Berlin", "RANDOM_DELAY=soon", "5/10 * * * * -q b"])
def test_rejected_lines_do_not_select_a_cron_without_zones(likely, rejected):
    text = "CRON_TZ=Asia/Tokyo\n7 3 * * * a\n" + f"{rejected}\n5/10 * * * * c\n" * 2
    assert zones_of(text, CRONS[likely]) == ["Asia/Tokyo"]


def test_each_entry_says_that_its_cron_ignores_its_zone():
    text = "CRON_TZ=Asia/Tokyo\n7 3 * * * a\nCRON_TZ=''\n7 3 * * * b\n"
    _, first, _, second = read_crontab(text, system=False, cron=CRONS["debian"])
    assert "Debian's cron ignores CRON_TZ" in first.notes[0]
    assert not second.notes
