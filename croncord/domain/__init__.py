"""Domain values and pure rules for jobs, runs, users and notifications.

About half of the modules belong to the replicated state, and say so in their first line.
"""
