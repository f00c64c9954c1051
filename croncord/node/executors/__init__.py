"""Executors: run a job as a host process or in a container."""
