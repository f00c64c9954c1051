"""Calendars that allow or block scheduled runs."""
