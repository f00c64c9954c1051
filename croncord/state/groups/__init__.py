"""Run groups: fan-out and rolling runs."""
