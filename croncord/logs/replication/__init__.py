"""Replication of run logs and artifacts between members."""
