"""All features together, judged by the four promises."""
