"""The daemon's side of script execution: it prepares run directories and follows shims."""
