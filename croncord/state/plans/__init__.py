"""Changing many jobs in one command."""
