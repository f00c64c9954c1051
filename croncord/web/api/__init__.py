"""The HTTP API, `/api/v1`: routing, OpenAPI, and the handlers that need control over HTTP."""
