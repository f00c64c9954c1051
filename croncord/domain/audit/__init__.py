"""Audit log entries and their hash chain."""
