"""Authentication, users, API tokens and role-based access control (RBAC)."""
