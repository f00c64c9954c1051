"""A simulated cluster with faults, on which most other simulations build."""
