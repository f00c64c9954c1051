"""The replicated state machine: state, commands, `*_apply` handlers and snapshots."""
