"""Audit log: listing, export and verification."""
