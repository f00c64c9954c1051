"""Encrypted secrets for jobs."""

from croncord.cli.noun import Noun

NOUNS = {"secret": Noun("croncord.features.secrets.cli", "manage encrypted secrets for jobs")}
