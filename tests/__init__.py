"""CronCord's tests. docs/internals/testing.md describes the tiers and the fixtures."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The checkout. A program of this package starts there, with `python -m`."""
