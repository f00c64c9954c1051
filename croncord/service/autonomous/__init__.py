"""The user's side of autonomous jobs: saving them, and what their nodes have confirmed."""
