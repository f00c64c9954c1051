"""`make release-check`; docs/internals/testing.md describes it."""
