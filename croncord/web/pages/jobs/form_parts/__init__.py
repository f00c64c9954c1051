"""What the job form shows: its settings, the choice of nodes, and its summary lines."""
