"""The rate limit of each webhook and ping URL, counted in memory on each node."""

import logging
import math
from typing import Final

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import AddressPurpose, JobAddress
from croncord.errors import CronCordError
from croncord.service.auth.throttle import Throttled, TokenBuckets
from croncord.service.state_client import StateClient
from croncord.state.webhooks import RecordThrottling, was_reported

_MINUTE_SECONDS: Final = 60
_log = logging.getLogger(__name__)


class WebhookLimits:
    """Rate limiter that allows a burst of one minute's requests and reports rejections."""

    def __init__(self, state_client: StateClient, policy: SecurityPolicy) -> None:
        self._state_client = state_client
        self._limits: dict[AddressPurpose, int] = {
            "start": policy.webhook_rate_limit,
            "report": policy.ping_rate_limit,
        }
        self._requests = {
            purpose: TokenBuckets(state_client.clock, limit, _MINUTE_SECONDS / limit)
            for purpose, limit in self._limits.items()
            if limit
        }
        self._reports = TokenBuckets(state_client.clock, 1, _MINUTE_SECONDS)

    async def admit(self, job_id: str, address: JobAddress) -> None:
        """Count an authenticated request. Raises Throttled."""
        requests = self._requests.get(address.purpose)
        if requests is None:
            return
        wait = requests.wait_seconds(address.id)
        if not wait:
            requests.take(address.id)
            return
        limit = self._limits[address.purpose]
        if not self._reports.wait_seconds(address.id):
            self._reports.take(address.id)
            await self._report(job_id, address, limit)
        raise Throttled(
            math.ceil(wait), f"this URL has exceeded its limit of {limit} requests per minute"
        )

    async def _report(self, job_id: str, address: JobAddress, limit: int) -> None:
        _log.warning(
            "rejecting requests to the webhook or ping URL %r of job %s: more than %d per minute",
            address.name,
            job_id,
            limit,
        )
        now = self._state_client.now()
        if was_reported(address, now):
            return
        report = RecordThrottling(at=now, job_id=job_id, address_id=address.id, limit=limit)
        try:
            await self._state_client.replica.propose(report)
        except CronCordError as error:
            _log.warning("could not record the rejected request: %s", error)
