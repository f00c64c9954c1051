"""Notification delivery, alert checks and the cluster heartbeat for external monitoring."""
