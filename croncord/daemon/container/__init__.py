"""What a node does differently in a container: init, health probes, graceful shutdown and rejoining."""
