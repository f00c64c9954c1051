"""Import from Cronicle."""
