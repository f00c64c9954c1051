"""The part of a plan that handles existing runs: those in a queue, and those on a node."""
