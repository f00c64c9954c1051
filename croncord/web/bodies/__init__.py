"""The memory budget for request bodies."""
