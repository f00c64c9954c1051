"""The replicated state machine: the state, its commands and snapshots. See DESIGN.md."""
