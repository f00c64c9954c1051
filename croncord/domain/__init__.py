"""Domain values and pure rules for jobs, runs, users and notifications."""
