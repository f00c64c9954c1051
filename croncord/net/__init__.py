"""Networking: addresses, the outbound HTTP client, proxies and peer authentication."""
