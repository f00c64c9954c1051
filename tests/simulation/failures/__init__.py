"""Failures, their repair and their notifications."""
