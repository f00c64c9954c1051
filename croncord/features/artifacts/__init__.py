"""Listing and download of artifacts."""
