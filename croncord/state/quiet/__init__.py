"""Mutes, and the notes and end times of pauses."""
