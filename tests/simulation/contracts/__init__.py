"""The same tests for each simulated part and for the real one that it stands in for."""
