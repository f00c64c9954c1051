"""Pages for sign-in, users, API tokens and sessions."""
