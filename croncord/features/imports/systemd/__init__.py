"""Import of systemd timers and their services."""
