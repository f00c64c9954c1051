"""The `croncord` command-line interface."""
