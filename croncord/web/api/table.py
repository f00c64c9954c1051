"""All API endpoints, in the order of the OpenAPI document."""

from croncord.features.artifacts import api as files
from croncord.features.audit import api as audit
from croncord.features.calendars import api as calendars
from croncord.features.heartbeats import api as pings
from croncord.features.imports import api as imports
from croncord.features.notifications import api as notifications
from croncord.features.saved_views import api as saved_views
from croncord.features.search import api as search
from croncord.features.secrets import api as secrets
from croncord.features.webhooks import api as job_addresses
from croncord.features.workflows import api as flows
from croncord.web.api import (
    auth,
    cluster,
    events,
    health,
    job_checks,
    job_why,
    jobs,
    join_tokens,
    logs,
    metrics,
    nodes,
    runs,
    schedule,
    timeline,
)
from croncord.web.api.endpoint import Endpoint
from croncord.web.api.openapi import openapi_endpoint

_RESOURCES = (
    health,
    metrics,
    cluster,
    join_tokens,
    nodes,
    jobs,
    job_checks,
    imports,
    job_why,
    job_addresses,
    pings,
    runs,
    flows,
    calendars,
    saved_views,
    secrets,
    notifications,
    search,
    logs,
    files,
    schedule,
    timeline,
    events,
    audit,
    auth,
)
_DESCRIBED: tuple[Endpoint, ...] = tuple(e for resource in _RESOURCES for e in resource.ENDPOINTS)

ENDPOINTS: tuple[Endpoint, ...] = (*_DESCRIBED, openapi_endpoint(_DESCRIBED))
