"""Crontab lines and systemd timers that jobs have taken over."""
