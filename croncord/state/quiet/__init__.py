# Replicated state: CONTRIBUTING.md says how to change it.
"""Mutes, and the notes and end times of pauses."""
