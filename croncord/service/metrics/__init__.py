"""Prometheus metrics of the cluster, its jobs and its runs."""
