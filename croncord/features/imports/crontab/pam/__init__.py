"""The environment and resource limits that PAM gives cron jobs."""
