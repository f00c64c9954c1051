"""The manual at `/docs/`, made from the Markdown files that are installed with the package."""
