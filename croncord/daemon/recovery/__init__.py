"""Disaster recovery: `cluster recover` and `cluster restore`."""
