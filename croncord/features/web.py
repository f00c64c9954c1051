"""The HTTP API and the web UI of the core together with all features."""

from typing import Final

from croncord.features import feature_modules
from croncord.web.api.table import all_endpoints

ENDPOINTS: Final = all_endpoints(
    feature_modules("operations"), [*feature_modules("service"), *feature_modules("api")]
)
PAGE_MODULES: Final = feature_modules("pages")
