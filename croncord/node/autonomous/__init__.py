"""Starts autonomous jobs without the cluster, and reports their runs. See DESIGN.md."""
