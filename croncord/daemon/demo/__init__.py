"""`croncord demo`: a temporary local cluster with sample jobs and a generated history."""
