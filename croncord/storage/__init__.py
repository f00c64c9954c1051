"""Storage primitives: LMDB environments, memory files, reserved disk space and permissions."""
