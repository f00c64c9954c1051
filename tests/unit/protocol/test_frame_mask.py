"""Credentials are overwritten in the frames of a log, which keep their size."""

import pytest

from croncord.protocol.frame_mask import FrameMask
from croncord.protocol.log_frames import STDERR, STDOUT, Frame
from croncord.text.credentials import Credential

KNOWN = (Credential("Zq7hünter2Wx", "anywhere"), Credential("backup", "as_word"))


def stored(*pieces, known=()):
    mask = FrameMask(known)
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


@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        ("a Zq7hünter2Wx b\n", "a ************* b\n"),
        ("Zq7h%C3%BCnter2Wx\n", "*****************\n"),
        ("backup pg_backup\n", "****** pg_backup\n"),
        ("\x1b[1mZq7h\x1b[münter2Wx\x1b[m\n", "\x1b[1m****************\x1b[m\n"),
        ("ter2Wx follows a gap\n", "****** follows a gap\n"),
    ],
)
def test_known_credentials_are_overwritten(printed, expected):
    assert stored(printed.encode(), known=KNOWN) == expected.encode()


@pytest.mark.parametrize("size", range(1, 16))
def test_at_most_three_characters_of_a_split_credential_stay(size):
    printed = "a Zq7hünter2Wx b\n".encode()
    shown = stored(*(printed[at : at + size] for at in range(0, len(printed), size)), known=KNOWN)
    assert (shown[:2], shown[5:]) == (b"a ", b"********** b\n")
