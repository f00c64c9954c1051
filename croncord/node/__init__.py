"""Run execution on a node: start scripts, supervise and kill them, and report their results."""
