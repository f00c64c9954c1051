"""Encrypted secrets for jobs."""
