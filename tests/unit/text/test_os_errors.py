import errno
import ssl

import aiohttp
import pytest
from aiohttp.client_reqrep import ConnectionKey

from croncord.text.os_errors import cannot_listen, os_error_text

KEY = ConnectionKey("n1", 8470, False, True, None, None, None)


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (FileNotFoundError(errno.ENOENT, "No such file or directory", "x"), "No such file or"),
        (OSError(errno.ECONNREFUSED, "Connect call failed ('10.0.0.1', 1)"), "Connection refused"),
        (
            aiohttp.ClientConnectorError(KEY, OSError(errno.EHOSTUNREACH, "Connect call failed")),
            "No route to host",
        ),
        (OSError(-3, "Temporary failure in name resolution"), "Temporary failure in name"),
        (TimeoutError(), "timed out"),
        (ssl.SSLError(1, "[SSL] wrong version number"), "TLS handshake failed: "),
        (UnicodeDecodeError("ascii", b"\xff", 0, 1, "ordinal not in range"), "not a text file"),
        (ValueError("line 3 has no value"), "line 3 has no value"),
    ],
)
def test_a_cause_is_described_in_words(error, said):
    assert os_error_text(error).startswith(said)


@pytest.mark.parametrize(
    ("number", "advice"),
    [
        (errno.EADDRINUSE, "change --http"),
        (errno.EACCES, "require root"),
        (errno.EADDRNOTAVAIL, "an IP address of this host"),
    ],
)
def test_a_failure_to_bind_an_address_gives_advice(number, advice):
    error = cannot_listen("http", "10.0.0.1:80", OSError(number, "while attempting to bind"))
    assert "http: cannot listen on 10.0.0.1:80: " in error.message
    assert "while" not in error.message
    assert advice in error.hint
