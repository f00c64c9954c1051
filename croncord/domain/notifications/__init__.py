"""Alerts and notifications: values, routing rules and message text."""
