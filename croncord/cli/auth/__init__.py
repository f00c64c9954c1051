"""`croncord user`, `croncord token` and `croncord setup-link`."""
