"""Reads and edits the crontabs and timers of one host. It runs in a subprocess of the node."""
