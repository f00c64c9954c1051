"""The Python client of the API. Only `Client` and `AsyncClient` are public; see docs/automate/python-client.md."""

from typing import TYPE_CHECKING

__all__ = ["AsyncClient", "Client"]

if TYPE_CHECKING:
    from croncord.client.clients import AsyncClient, Client
else:

    def __getattr__(name: str) -> type:
        """Import the clients on first use, because every CLI command imports this package."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from croncord.client import clients  # noqa: PLC0415

        return getattr(clients, name)
