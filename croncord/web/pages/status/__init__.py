"""The status card, which the pages of a job and of a run share."""
