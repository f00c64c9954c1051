"""A member's HTTP server: the API, the pages, and the routes for other nodes."""

import socket
from collections.abc import Awaitable, Callable, Sequence

from croncord.config.settings import Settings
from croncord.daemon.member.tls import MemberTls
from croncord.features.web import ENDPOINTS, PAGE_MODULES, PROTOCOL_ROUTES
from croncord.metrics import Measure
from croncord.net.addresses import split_address
from croncord.service import Services
from croncord.service.cluster.admission import host_of
from croncord.text.host_names import spelling
from croncord.web.api.metrics import MEASURES
from croncord.web.app import create_app
from croncord.web.listen import listen
from croncord.web.pages import render_error, setup_pages
from croncord.web.peer_routes import PeerRoutes, cluster_id_route, join_route


async def serve_http(
    settings: Settings,
    services: Services,
    *,
    for_peers: PeerRoutes,
    tls: MemberTls,
    measures: Sequence[Measure],
) -> Callable[[], Awaitable[None]]:
    """Start listening, and return the function that stops it. Raises ConfigError."""
    app = create_app(
        services,
        ENDPOINTS,
        tls=tls.is_required,
        allowed_hosts={
            socket.gethostname(),
            split_address(settings.http, "http")[0],
            host_of("http", settings.http_url),  # a joining node is not in its own state yet
            *map(spelling, settings.additional_hosts),
        },
        trusted_proxies=settings.proxy_networks,
        public_url=settings.public_url,
        peer_routes=for_peers,
        extra_routes=[*PROTOCOL_ROUTES, join_route(), cluster_id_route()],
        error_page=render_error,
    )
    app[MEASURES] = measures
    setup_pages(app, services, PAGE_MODULES)
    return await listen(app, *split_address(settings.http, "http"), tls=tls.certificate)
