"""Escaping of characters that a terminal would obey or hide."""


def printable(text: str) -> str:
    """Return `text` with everything that is not a printable character escaped."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
