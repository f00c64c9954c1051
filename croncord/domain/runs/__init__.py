"""Runs: the run record, its life cycle, retry policy and outcome."""
