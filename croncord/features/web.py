"""The HTTP API and the web UI of the core together with all features."""

from typing import Final

from aiohttp import web

from croncord.features import feature_modules
from croncord.features.mcp import server as mcp
from croncord.web.api.table import all_endpoints

ENDPOINTS: Final = all_endpoints(
    feature_modules("operations"), [*feature_modules("service"), *feature_modules("api")]
)
PROTOCOL_ROUTES: Final = (web.post("/mcp", mcp.serve),)
"""Routes with a protocol of their own, which the OpenAPI document does not describe."""
PAGE_MODULES: Final = feature_modules("pages")
