"""OpenID Connect: people sign in with the word of their company's provider."""
