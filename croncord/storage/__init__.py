"""Storage primitives: LMDB environments, reserved disk space and file permissions."""
