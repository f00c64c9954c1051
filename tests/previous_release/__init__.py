"""The latest release's own tests, run against this checkout; see docs/internals/testing.md."""
