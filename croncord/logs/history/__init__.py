"""Storage of the run history and the audit log."""
