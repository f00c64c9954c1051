"""Users, API tokens, roles and identity providers."""
