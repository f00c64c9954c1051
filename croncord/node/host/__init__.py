"""Measurements and checks of the local machine and the daemon process."""
