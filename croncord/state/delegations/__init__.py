"""Autonomous jobs in the replicated state; see `croncord/node/autonomous/DESIGN.md`."""
