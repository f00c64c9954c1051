"""A worker's connection to the members."""
