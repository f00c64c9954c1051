"""`croncord run`."""
