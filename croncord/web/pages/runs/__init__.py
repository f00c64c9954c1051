"""Pages for runs and their logs."""
