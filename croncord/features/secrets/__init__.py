"""Encrypted secrets for jobs."""

from croncord.protocol.cli_noun import Noun

NOUNS = {"secret": Noun("croncord.features.secrets.cli", "manage encrypted secrets for jobs")}
