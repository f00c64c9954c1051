"""Log search across runs."""

VERBS = {"run": "croncord.features.search.cli"}
