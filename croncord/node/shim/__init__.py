"""The shim, which supervises one script and outlives the daemon. Standard library only."""

MESSAGE_BYTES = 16 * 1024
"""The largest message between the daemon and a zygote."""
