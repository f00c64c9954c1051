"""Workflows: dependencies between jobs."""
