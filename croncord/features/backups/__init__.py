"""Cluster backups."""
