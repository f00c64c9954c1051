"""The scheduler, which runs on the leader: due runs, queueing and placement on nodes."""
