"""The schedule timeline: past and planned runs, one row per job."""
