"""Interfaces between components, and the messages and formats that nodes exchange."""
