"""Checks of the files that runs wait for."""
