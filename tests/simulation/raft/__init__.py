"""The consensus engine with simulated networks and disks."""
