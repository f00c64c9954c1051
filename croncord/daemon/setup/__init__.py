"""Host setup: `cluster init`, `join`, the systemd unit and the configuration check."""
