"""All endpoints of the API, in the order in which they are published."""

from croncord.web.api import (
    access,
    audit,
    calendars,
    cluster,
    events,
    files,
    flows,
    health,
    imports,
    job_addresses,
    job_checks,
    job_questions,
    jobs,
    join_tokens,
    logs,
    metrics,
    nodes,
    notifications,
    pings,
    runs,
    saved_views,
    schedule,
    search,
    secrets,
    timeline,
)
from croncord.web.api.endpoint import Endpoint
from croncord.web.api.openapi import openapi_endpoint

_NOUNS = (
    health,
    metrics,
    cluster,
    join_tokens,
    nodes,
    jobs,
    job_checks,
    imports,
    job_questions,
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
    access,
)
_DESCRIBED: tuple[Endpoint, ...] = tuple(e for noun in _NOUNS for e in noun.ENDPOINTS)

ENDPOINTS: tuple[Endpoint, ...] = (*_DESCRIBED, openapi_endpoint(_DESCRIBED))
