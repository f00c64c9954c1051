"""Changes on a host after an adoption, and the updates of adopted jobs."""
