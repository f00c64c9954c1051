"""The list of open problems."""
