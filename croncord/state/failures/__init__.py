"""Open failures: the replicated record of work that is still owed."""
