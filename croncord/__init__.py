"""CronCord: a distributed, highly available cron scheduler."""

__version__ = "0.5.0.dev0"
"""The next release. setup.py replaces it with a unique version for each build."""
