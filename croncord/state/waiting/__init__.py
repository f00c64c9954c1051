"""Runs that wait for other jobs or for files: `wait_for`."""
