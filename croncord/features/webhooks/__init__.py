"""Webhooks that trigger jobs, including GitHub and GitLab events."""
