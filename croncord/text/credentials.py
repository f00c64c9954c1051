"""Detection of environment variables that probably hold a credential."""

import re

_NAME = re.compile(
    r"PASSW(OR)?D|PASSPHRASE|SECRET|TOKEN|CREDENTIAL|APIKEY|WEBHOOK|(^|_)(PASS|AUTH|KEY|PAT|DSN)($|_)|_PWD$",
    re.IGNORECASE,
)
_NAMES_A_PATH = re.compile(r"_(FILE|PATH|DIR|SOCK|CREDENTIALS)$", re.IGNORECASE)
_VALUE = re.compile(
    r"(^|//|\s)[^\s/:@]*+:[^\s@]{1,256}+@"  # user:password@host
    r"|//[^\s/:@]{20,}+@"  # a token in place of the user name
    r"|(passw(or)?d|pwd|secret|token|api_?key)=\S",  # in options or a connection string
    re.IGNORECASE,
)


def looks_like_credential(name: str, value: str) -> bool:
    """Whether the name or the value suggests a password, token or key."""
    is_path = value.startswith("/") and _NAMES_A_PATH.search(name)
    return bool(value) and bool((_NAME.search(name) and not is_path) or _VALUE.search(value))
