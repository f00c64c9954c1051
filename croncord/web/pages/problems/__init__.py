"""The problem list that the overview, `/problems` and `/failures` share."""
