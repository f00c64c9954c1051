"""Job files in TOML, JSON and YAML, and the plan that applies them to a cluster."""
