"""No example is refused, or loses its effect, once a date has passed."""

import re

import pytest

from tests import ROOT

# The reference in docs/ contains the help of every command.
SOURCES = ("README.md", "docs/**/*.md", *(f"deploy/**/*.{it}" for it in ("md", "toml", "y*ml")))
EXPIRING = re.compile(
    r"(@at|--(at|date|end-at|since|until)|\b(at|dates|end_at|expires_at|UNTIL)[\"']? ?[=:])"
    r"[\s=\[\"']*\d{4}-?\d\d-?\d\d"
)


def test_no_example_has_a_date_that_expires():
    found = [
        f"{path.relative_to(ROOT)}: {example[0]}"
        for pattern in SOURCES
        for path in ROOT.glob(pattern)
        if "internals" not in path.relative_to(ROOT).parts
        for example in EXPIRING.finditer(path.read_text())
    ]
    assert found == [], "use a relative time, such as 7d, yesterday or $(date -I -d tomorrow)"


@pytest.mark.parametrize(
    ("example", "expires"),
    [
        ("croncord job run restore --at 2027-01-31T22:00", True),
        ("schedule: '@at 2027-11-26T08:00:00'", True),
        ("end_at = 2027-01-31", True),
        ('{"dates": ["2027-01-31"]}', True),
        ("RRULE:FREQ=DAILY;UNTIL=20270131", True),
        ("croncord calendar set holidays --date 12-25", False),
        ('{"started_at": "2027-01-31T22:00:00.000Z"}', False),
    ],
)
def test_an_expiring_date_is_recognized(example, expires):
    assert bool(EXPIRING.search(example)) is expires
