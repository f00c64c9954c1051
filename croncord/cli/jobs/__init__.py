"""`croncord job`."""
