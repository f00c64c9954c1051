"""Git repositories as sources of jobs."""
