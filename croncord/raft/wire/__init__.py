"""The Raft network protocol: handshake, encrypted frames and messages."""
