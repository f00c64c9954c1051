"""Saved views of the job and run lists."""
