"""The web application: API, UI and peer routes behind shared middleware."""

from collections.abc import Collection, Iterable, Sequence

from aiohttp import web

from croncord.clock.pacing import ReadBudget
from croncord.net.addresses import Network
from croncord.service import Services
from croncord.web.api.body import JSON_BYTES_MAX
from croncord.web.api.endpoint import Endpoints, route
from croncord.web.api.metrics import REQUESTS, RequestTally
from croncord.web.api.waiting import end_waits_on_shutdown
from croncord.web.app_keys import SERVICES, SITE, Site
from croncord.web.bodies.middleware import budget_bodies
from croncord.web.compression import compress_responses
from croncord.web.errors import ErrorPage
from croncord.web.large_bodies import release_slots_on_response
from croncord.web.middleware import (
    check_caller,
    check_site,
    handle_errors,
    observe,
    receive_form,
    set_headers,
)
from croncord.web.reads import READS, limit_reads
from croncord.web.routes import with_any_names
from croncord.web.stream import end_streams_on_shutdown

FORM_OVERHEAD_BYTES = 64 * 1024
"""A form with a script of full size is a little larger than the script."""


def create_app(
    services: Services,
    endpoints: Endpoints,
    *,
    tls: bool = False,
    allowed_hosts: Collection[str] = (),
    trusted_proxies: Sequence[Network] = (),
    peer_routes: Iterable[web.AbstractRouteDef] = (),
    extra_routes: Iterable[web.AbstractRouteDef] = (),
    error_page: ErrorPage | None = None,
    public_url: str = "",
) -> web.Application:
    """Build the application.

    `allowed_hosts` are host names, without port, that this node accepts in addition to the members'
    names. `extra_routes` are outside the API, and `error_page` renders errors as HTML. Handlers get
    the caller from `croncord.web.auth.caller(request)`.
    """
    requests = RequestTally()
    app = web.Application(
        middlewares=[
            budget_bodies(),
            observe(requests.count),
            handle_errors(error_page),
            check_site,
            receive_form,
            check_caller,
            limit_reads,
            compress_responses,
            release_slots_on_response,
        ],
        client_max_size=JSON_BYTES_MAX + FORM_OVERHEAD_BYTES,
    )
    app[SERVICES] = services
    app[SITE] = Site(
        tls=tls,
        allowed_hosts=frozenset(name.lower() for name in allowed_hosts),
        trusted_proxies=trusted_proxies,
        public_url=public_url,
    )
    app[REQUESTS] = requests
    app[READS] = ReadBudget()
    app.on_response_prepare.append(set_headers)
    end_streams_on_shutdown(app)
    end_waits_on_shutdown(app)
    api = (route(operation, handler) for operation, handler in endpoints.items())
    app.add_routes(with_any_names([*api, *peer_routes, *extra_routes]))
    return app
