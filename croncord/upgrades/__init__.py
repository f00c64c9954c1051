"""Opens what earlier releases have stored. DESIGN.md explains how."""
