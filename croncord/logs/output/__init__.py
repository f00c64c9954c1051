"""Local storage of run logs and artifacts."""
