"""The node daemon: startup and shutdown, the data directory, and joining a cluster."""
