"""Forms come in as browsers send them, and within bounds."""

import pytest
from aiohttp import FormData, web
from aiohttp.test_utils import TestClient

from croncord.errors import CronCordError, Malformed, TooLarge
from croncord.web import forms
from croncord.web.bodies.middleware import budget_bodies
from croncord.web.forms import Upload, form_of
from tests.support.web.api_client import NodeServer

MULTIPART = {"Content-Type": "multipart/form-data; boundary=x"}


@pytest.fixture
async def read():
    """Give a function that posts something and returns the form or the error that came of it."""
    found = []

    async def take(request):
        try:
            found.append(await form_of(request))
            assert await form_of(request) is found[-1]
        except CronCordError as error:
            found.append(error)
        return web.Response()

    app = web.Application(middlewares=[budget_bodies()], client_max_size=100, client_max_fields=3)
    app.router.add_post("/", take)
    async with TestClient(NodeServer(app)) as client:

        async def read(data, **options):
            await client.post("/", data=data, **options)
            return found.pop()

        yield read


def form(*fields, **files):
    data = FormData(fields, default_to_multipart=True)
    for name, content in files.items():
        data.add_field(name, content, filename=f"{name}.txt")
    return data


async def test_texts_and_files_come_in_order(read):
    assert list((await read({"a": "é", "b": ""})).items()) == [("a", "é"), ("b", "")]
    found = await read(form(("a", "é"), ("a", "2"), f=b"1\r\n2"))
    assert list(found.items()) == [("a", "é"), ("a", "2"), ("f", Upload("f.txt", 4, b"1\r\n2"))]


async def test_a_field_for_a_file_may_be_left_empty(read):
    part = '--x\r\nContent-Disposition: form-data; name="f"; filename=""\r\n\r\n\r\n--x--\r\n'
    assert not await read(part.encode(), headers=MULTIPART)


async def test_files_share_their_room_and_of_a_larger_one_the_size_is_known(read, monkeypatch):
    monkeypatch.setattr(forms, "FILES_BYTES_MAX", 10)
    found = await read(
        form(
            ("a", "typed"),
            f=b"1" * 11,
            g=b"2" * 10,
        )
    )
    assert dict(found) == {
        "a": "typed",
        "f": Upload("f.txt", 11, b""),
        "g": Upload("g.txt", 10, b"2" * 10),
    }
    assert (await read(form(f=b"1", g=b"2" * 10)))["g"] == Upload("g.txt", 10, b"")


@pytest.mark.parametrize(
    ("data", "kind", "words"),
    [
        (form(("a", "1" * 60), ("b", "2" * 41)), TooLarge, "the text in the form"),
        (form(*[("a", "")] * 4), TooLarge, "more than 3 fields"),
        (form(f=b"1" * 1001), TooLarge, "the form is larger"),
        (b"--y", Malformed, "cannot parse the form"),
        (b"--x\r\n\r\nnameless\r\n--x--\r\n", Malformed, "no name"),
        (b'--x\r\nContent-Disposition: form-data; name="a"\r\n\r\n\xff\r\n--x--\r\n', Malformed, "utf-8"),
    ],
)  # fmt: skip
async def test_what_is_no_form_or_too_large_is_refused(read, monkeypatch, data, kind, words):
    monkeypatch.setattr(forms, "_PAGE_LIMIT", forms.BodyLimit(1000, ""))
    error = await read(data, headers=MULTIPART if isinstance(data, bytes) else None)
    assert isinstance(error, kind)
    assert words in error.message


@pytest.mark.parametrize("name", [b"a\x7f", b"a" * 10_000], ids=["control-character", "too-long"])
async def test_a_part_with_an_invalid_header_gets_400(api, name):
    await api.backend.job()
    body = b'--x\r\nContent-Disposition: form-data; name="%s"\r\n\r\n1\r\n--x--\r\n' % name
    answer = await api.ask("POST", "/api/v1/jobs/backup/run", data=body, headers=MULTIPART)
    assert answer.status == 400
