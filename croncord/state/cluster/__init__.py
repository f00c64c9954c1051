"""Nodes, workers, settings and the feature level."""
