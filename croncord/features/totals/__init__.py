"""A job's results by day, for 13 months: the calendar on its page, the API and the CLI."""

from croncord.protocol.cli_noun import Extension

VERBS = {"job": Extension("croncord.features.totals.cli", ("totals",))}
