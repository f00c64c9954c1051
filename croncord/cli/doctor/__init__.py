"""`croncord doctor`."""
