"""Run logs and run history, stored in LMDB."""
