"""Readers of external secrets: Vault, OpenBao and commands."""
