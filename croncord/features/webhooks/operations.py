"""The webhook operations at their path in 0.5.0, which programs import for `Client.call`."""

from croncord.operations.webhooks import *  # noqa: F403
