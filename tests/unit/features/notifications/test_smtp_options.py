"""The SMTP options of `croncord notification settings`."""

SETTINGS = ("notification", "settings")
SERVER = ("--smtp-host", "smtp.example.com", "--smtp-sender", "cron@example.com")
TOKEN_URL = "https://login.example.com/tenant/token"


def test_oauth_is_set_kept_rotated_and_turned_off(croncord, node, tmp_path):
    file = tmp_path / "secret"
    file.write_text("open-sesame\n")
    secret = ("--smtp-oauth-secret-file", str(file))
    client = ("--smtp-oauth-token-url", TOKEN_URL, "--smtp-oauth-client-id", "app")
    status, out, _ = croncord(*SETTINGS, *SERVER, "--smtp-username", "cron", *client, *secret)
    assert status == 0
    assert f"as cron with OAuth client app at {TOKEN_URL}" in out
    before = node.state.notify_rule.smtp
    assert croncord(*SETTINGS, "--on", "failure")[0] == 0
    assert node.state.notify_rule.smtp == before
    assert "entered again" in croncord(*SETTINGS, "--smtp-oauth-token-url", f"{TOKEN_URL}2")[2]
    file.write_text("rotated\n")
    assert croncord(*SETTINGS, *secret)[0] == 0
    assert node.state.notify_rule.smtp.sealed != before.sealed
    assert croncord(*SETTINGS, "--no-smtp-oauth", *secret)[0] == 2
    assert croncord(*SETTINGS, "--no-smtp-oauth", "--smtp-password-file", str(file))[0] == 0
    assert node.state.notify_rule.smtp.oauth is None


def test_port_follows_the_security_mode_unless_it_is_a_custom_one(croncord, node):
    for options, port in (
        ((*SERVER, "--smtp-security", "tls"), 465),
        (("--smtp-security", "none"), 587),
        (("--smtp-port", "2525"), 2525),
        (("--on", "failure"), 2525),
        (("--smtp-security", "tls"), 2525),
    ):
        assert croncord(*SETTINGS, *options)[0] == 0
        assert node.state.notify_rule.smtp.port == port
