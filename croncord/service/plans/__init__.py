"""Planning and applying changes to many jobs."""
