"""The credentials that a user or API token created, for offboarding."""
