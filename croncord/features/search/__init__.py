"""Log search across runs."""
