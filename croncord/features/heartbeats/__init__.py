"""Heartbeat monitoring of external jobs through ping URLs."""
