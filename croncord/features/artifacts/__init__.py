"""Listing and download of artifacts."""

VERBS = {"run": "croncord.features.artifacts.cli"}
