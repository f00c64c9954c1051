"""Import from Dkron."""
