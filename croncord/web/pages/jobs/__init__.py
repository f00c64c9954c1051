"""Pages for jobs."""
