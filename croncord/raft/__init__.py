"""Raft consensus and state replication."""
