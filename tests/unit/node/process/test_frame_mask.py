"""Credentials that a job does not know are overwritten on the way to the log store."""

import pytest

from croncord.node.process.frame_mask import FrameMask
from croncord.protocol.log_frames import STDERR, STDOUT, Frame


def stored(*pieces):
    mask = FrameMask()
    return b"".join(mask.masked(Frame(STDOUT, 0, 0, it)).payload for it in pieces)


@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        (b"+ PGPASSWORD=hunter2 psql\n", b"+ PGPASSWORD=******* psql\n"),
        (b"+ export API_TOKEN='Zq7 x9#k'\n", b"+ export API_TOKEN='********'\n"),
        (b"\xff amqp://app:Zq7%40x@mq/\n", b"\xff amqp://app:*******@mq/\n"),
    ],
)
def test_printed_credentials_are_overwritten(printed, expected):
    assert stored(printed) == expected


@pytest.mark.parametrize(
    "printed",
    [
        b"PASS=12 FAIL=0 SORT_KEY=customer PWD=/srv S3_KEY=dumps/shop.sql TOKEN=$TOKEN\n",
        b'{"url":"http://db:8080","owner":"ada@example.com"}\n',
        b"http://[::1]:80/users/@me https://example.com:8443/a@b\n",
        b"listening on http://localhost:8080",
    ],
)
def test_ordinary_text_is_kept(printed):
    assert stored(printed) == printed


def test_password_of_a_url_is_overwritten_wherever_a_read_ends():
    printed = b"cannot reach postgres://app:hunter2@db/app\n"
    for at in range(len(printed)):
        assert stored(printed[:at], printed[at:]) == printed.replace(b"hunter2", b"*******")


def test_each_stream_continues_its_own_line():
    mask = FrameMask()
    frames = [(STDOUT, b"PGPASSWORD="), (STDERR, b"warning\n"), (STDOUT, b"hunter2\n")]
    payloads = [mask.masked(Frame(stream, 0, 0, data)).payload for stream, data in frames]
    assert payloads[1:] == [b"warning\n", b"*******\n"]
