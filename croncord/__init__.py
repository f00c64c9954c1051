"""CronCord: a cron for a fleet of machines, with no master to lose."""

__version__ = "0.4.0.dev0"
"""The release on the way; each build gets a number of its own instead (setup.py)."""
