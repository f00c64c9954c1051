"""Alerts, channels and deliveries."""
