"""Audit log: listing, export and verification."""

from croncord.protocol.cli_noun import Noun

NOUNS = {"audit": Noun("croncord.features.audit.cli", "show, export or verify the audit log")}
