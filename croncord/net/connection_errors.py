"""Messages for outgoing connections that failed."""

import os
import ssl

from croncord.text.os_errors import os_error_text
from croncord.tls import UNTRUSTED_CODES


def tls_error_text(host: str, error: ssl.SSLError, ca_setting: str = "") -> str:
    """Return why a TLS connection to the host failed and, for an unknown CA, how to add it."""
    if not isinstance(error, ssl.SSLCertVerificationError):
        return f"{host} cannot be reached: {os_error_text(error)}"
    cause = error.verify_message.rstrip(".")
    if error.verify_code not in UNTRUSTED_CODES:
        return f"the TLS certificate of {host} is not valid: {cause}"
    ca_file = os.environ.get("SSL_CERT_FILE")
    if ca_setting:
        advice = f"set {ca_setting} to a file with its CA certificate"
    elif ca_file and not os.access(ca_file, os.R_OK):
        advice = f"SSL_CERT_FILE is set to {ca_file}, which cannot be read"
    elif ca_file:
        advice = f"add its CA certificate to {ca_file} (SSL_CERT_FILE)"
    else:
        advice = "add its CA certificate to the system's trust store, or set SSL_CERT_FILE"
    return f"the TLS certificate of {host} is not trusted ({cause}); {advice}"


def connection_error_text(host: str, error: Exception, ca_setting: str = "") -> str:
    """Describe the error from OpenSSL or OS messages only. aiohttp's may contain the URL."""
    cause = getattr(error, "certificate_error", None) or getattr(error, "os_error", error)
    if isinstance(cause, ssl.SSLError):
        return tls_error_text(host, cause, ca_setting)
    if getattr(cause, "errno", None):
        return f"{host} cannot be reached: {os_error_text(cause)}"
    return f"{host} cannot be reached: {getattr(cause, 'strerror', None) or type(error).__name__}"
