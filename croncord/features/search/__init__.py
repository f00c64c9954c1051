"""Log search across runs."""

from croncord.protocol.cli_noun import Extension

VERBS = {"run": Extension("croncord.features.search.cli", ("search",))}
