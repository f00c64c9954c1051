"""Calendars that allow or block scheduled runs."""

from croncord.protocol.cli_noun import Extension, Noun

NOUNS = {
    "calendar": Noun(
        "croncord.features.calendars.cli",
        "manage calendars that allow or block runs, such as holidays",
    )
}
VERBS = {"doctor": Extension("croncord.features.calendars.doctor")}
