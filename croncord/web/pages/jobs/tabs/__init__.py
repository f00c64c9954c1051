"""The tabs of the job page."""
