"""The agent, which claims the runs assigned to this node, starts them and reports their results."""
