"""Autonomous jobs on nodes that lose their cluster."""
