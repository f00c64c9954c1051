"""Static assets, served from memory under content-hashed URLs.

All files share one hash, so relative imports such as `import "./times.js"` stay within one version.
Browsers may cache the files for a year.
"""

import hashlib
import mimetypes
from importlib import resources

from aiohttp import hdrs, web

from croncord.web.compression import Encoding, accepted_encoding, compressed

mimetypes.add_type("text/javascript", ".js")
_FOREVER = "public, max-age=31536000, immutable"
_LEVEL = 6


class Assets:
    """The files of `static/`, read once and compressed once."""

    def __init__(self) -> None:
        folder = resources.files("croncord.web") / "static"
        self._files = {file.name: file.read_bytes() for file in folder.iterdir() if file.is_file()}
        digest = hashlib.sha256()
        for name in sorted(self._files):
            digest.update(name.encode() + b"\0" + self._files[name] + b"\0")
        self.hash = digest.hexdigest()[:12]
        self._compressed: dict[tuple[str, Encoding], bytes] = {}

    def url(self, name: str) -> str:
        """Return the URL of a file. Raises KeyError for an unknown name."""
        if name not in self._files:
            raise KeyError(name)
        return f"/static/{self.hash}/{name}"

    async def serve(self, request: web.Request) -> web.Response:
        """Serve a file. A URL with an outdated hash is served with `no-cache`."""
        name = request.match_info["name"]
        if name not in self._files:
            raise web.HTTPNotFound
        current = request.match_info["hash"] == self.hash
        response = web.Response(
            body=self._files[name],
            content_type=mimetypes.guess_type(name)[0] or "application/octet-stream",
            charset="utf-8",
            headers={"Cache-Control": _FOREVER if current else "no-cache"},
        )
        response.headers["X-Content-Type-Options"] = "nosniff"
        response.headers[hdrs.VARY] = hdrs.ACCEPT_ENCODING
        if encoding := accepted_encoding(request):
            key = (name, encoding)
            if key not in self._compressed:
                self._compressed[key] = await compressed(self._files[name], encoding, _LEVEL)
            response.body = self._compressed[key]
            response.headers[hdrs.CONTENT_ENCODING] = encoding
        return response
