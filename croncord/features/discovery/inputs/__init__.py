"""Lets a node repeat the reply to the periodic check while nothing that the check read has changed."""
