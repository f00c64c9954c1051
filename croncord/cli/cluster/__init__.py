"""`croncord cluster` and `croncord node`."""
