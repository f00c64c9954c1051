"""Files of runs over the API and on the run's page: as they were left, to be saved and never shown."""

from urllib.parse import quote

import pytest

from croncord.protocol.ports import LogKey
from tests.support.backend.artifacts import leave
from tests.support.web.page_client import check_html, open_pages

NAMES = [
    "report.csv",
    "with a space",
    "two\nlines",
    "März – 報告.pdf",
    "sub/dir/x",
    "%2e%2F",
    "a&b\"<b>'",
]
PAGE = b"<script>alert(1)</script>"


@pytest.fixture
async def run(backend):
    """A run that left files, each with its name in it."""
    await backend.job("backup", tags=["team-a"])
    run = (await backend.run()).id
    await backend.launch(run)
    left = {name: name.encode() for name in NAMES} | {"page.html": PAGE, "long": b"x" * 200_000}
    files = await leave(backend.logs, LogKey(run, 1), left | {"too big": b"x" * 900_000})
    await backend.finish(run, files=files)
    return run


async def test_files_are_listed_and_the_run_record_counts_them(api, run):
    row = await (await api.ask("GET", f"/api/v1/runs/{run}")).json()
    assert row["files"] == {"count": 9, "bytes": row["files"]["bytes"], "left_out": 1}
    answer = await (await api.ask("GET", f"/api/v1/runs/{run}/files")).json()
    assert {file["name"] for file in answer["items"]} == {*NAMES, "page.html", "long"}
    assert sum(file["size"] for file in answer["items"]) == row["files"]["bytes"]
    assert answer["left_out"] == [
        {
            "name": "too big",
            "reason": "total artifact size would exceed 1048576 bytes (limits.files_bytes)",
        }
    ]


@pytest.mark.parametrize("safe", ["", "/"], ids=["slashes escaped", "slashes as they are"])
async def test_a_file_of_any_name_is_downloaded_under_its_own(api, run, safe):
    for name in NAMES:
        answer = await api.ask("GET", f"/api/v1/runs/{run}/files/{quote(name, safe=safe)}")
        assert await answer.read() == name.encode()
        saved_as = quote(name.rpartition("/")[2], safe="")
        assert answer.headers["Content-Disposition"] == f"attachment; filename*=UTF-8''{saved_as}"


async def test_a_download_is_in_the_audit_log(api, run):
    await api.ask("HEAD", f"/api/v1/runs/{run}/files/long", role="viewer")
    await api.ask("GET", f"/api/v1/runs/{run}/files/page.html", role="viewer")
    (entry,) = (await api.get("/api/v1/audit?action=run.download"))["items"]
    assert entry["detail"] == "of job backup: artifact page.html of attempt 1"


async def test_a_page_that_a_script_left_is_no_page_of_this_site(api, run):
    answer = await api.ask("GET", f"/api/v1/runs/{run}/files/page.html")
    assert await answer.read() == PAGE
    assert answer.headers["Content-Type"] == "application/octet-stream"
    assert answer.headers["X-Content-Type-Options"] == "nosniff"
    assert answer.headers["Content-Disposition"].startswith("attachment;")
    assert "sandbox" in answer.headers["Content-Security-Policy"]


async def test_the_size_is_known_before_and_what_is_not_there_is_not_found(api, run):
    answer = await api.ask("HEAD", f"/api/v1/runs/{run}/files/long")
    assert answer.headers["Content-Length"] == "200000"
    for path in ("nothing", "too big", "../log", "sub", "sub/dir"):
        answer = await api.ask("GET", f"/api/v1/runs/{run}/files/{quote(path, safe='')}")
        assert answer.status == 404, path
    assert (await api.ask("GET", f"/api/v1/runs/{run}/files?attempt=2")).status == 404


async def test_a_run_that_left_nothing_has_an_empty_list(api, backend):
    await backend.job("quiet")
    run = await backend.ran("quiet", b"done\n")
    answer = await (await api.ask("GET", f"/api/v1/runs/{run}/files")).json()
    assert answer == {"items": [], "left_out": []}


async def test_files_of_each_attempt_are_kept(api, backend):
    await backend.job("flaky", retries={"count": 1})
    run = (await backend.run("flaky")).id
    for attempt, state in ((1, "failed"), (2, "succeeded")):
        await backend.launch(run)
        files = await leave(backend.logs, LogKey(run, attempt), {"n": b"%d" % attempt})
        await backend.finish(run, state, attempt=attempt, files=files)
    for attempt in ("1", "2"):
        answer = await api.ask("GET", f"/api/v1/runs/{run}/files/n?attempt={attempt}")
        assert await answer.text() == attempt


async def test_the_runs_page_lists_them(backend, run):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        page = await page_client.text(f"/runs/{run}")
    check_html(page)
    for name in NAMES:
        assert f"/api/v1/runs/{run}/files/{quote(name)}?attempt=1" in page
    assert "not stored: total artifact size would exceed 1048576 bytes (limits.files_bytes)" in page
