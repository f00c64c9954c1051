"""The shim, which supervises one script and outlives the daemon. Standard library only."""
