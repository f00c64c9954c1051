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
