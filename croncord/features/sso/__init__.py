"""Single sign-on (SSO) with OpenID Connect (OIDC)."""
