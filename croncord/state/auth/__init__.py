"""Users, API tokens and sessions."""
