"""The Unix users of nodes in tests."""

import os

from croncord.node.process.job_users import JobUsers

ANY_USER = JobUsers(allows_others=os.geteuid() == 0)
"""Runs scripts as the user of the tests, or as any user that they name."""


def with_default_users(environment=os.environ) -> dict[str, str]:
    """Return an environment without the settings of `conftest.py`, as users have it."""
    settings = ("CRONCORD_TRUST_EDITORS", "CRONCORD_JOB_USER", "CRONCORD_ALLOW_OTHER_USERS")
    return {name: value for name, value in environment.items() if name not in settings}
