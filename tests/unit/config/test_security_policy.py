"""The node settings that make up the security policy."""

import pytest

from croncord.config.loading import load_settings
from croncord.config.security_policy import SecurityPolicy
from croncord.errors import ConfigError


def policy_of(tmp_path, **settings):
    environment = {f"CRONCORD_{name.upper()}": value for name, value in settings.items()}
    return load_settings({"data_dir": str(tmp_path)}, environment, None).security_policy


def test_settings_become_the_policy(tmp_path):
    assert policy_of(tmp_path) == SecurityPolicy()
    assert policy_of(
        tmp_path,
        ping_rate_limit="0",
        token_max_age_days="90",
        password_sign_in="false",
        notify_allowed_hosts="*.example.com 2001:db8::1",
    ) == SecurityPolicy(
        ping_rate_limit=0,
        token_max_age_days=90,
        password_sign_in=False,
        notify_allowed_hosts=("*.example.com", "2001:db8::1"),
    )


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("webhook_rate_limit", "-1"),
        ("token_max_age_days", "99999999"),
        ("password_sign_in", "maybe"),
        ("notify_allowed_hosts", "https://chat.example.com"),
        ("notify_allowed_hosts", "chat.example.com:443"),
        ("notify_allowed_hosts", "*example.com"),
    ],
)
def test_invalid_settings_are_named(tmp_path, name, value):
    with pytest.raises(ConfigError, match=name):
        policy_of(tmp_path, **{name: value})


@pytest.mark.parametrize(
    ("host", "is_allowed"),
    [
        ("Hooks.Slack.com.", True),
        ("a.b.example.com", True),
        ("example.com", False),
        ("a.hooks.slack.com", False),
        ("other.test\\.example.com", False),
    ],
)
def test_hosts_match_by_name_or_as_subdomains(host, is_allowed):
    policy = SecurityPolicy(notify_allowed_hosts=("hooks.slack.com", "*.example.com"))
    assert (not policy.host_error(host)) == is_allowed
