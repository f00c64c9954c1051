"""Requests as curl sends them: jobs as multipart forms, and JSON without its content type."""

import codecs
import io

import aiohttp
import pytest

from croncord.domain.model import SCRIPT_BYTES_MAX

JOBS = "/api/v1/jobs"
CURL_DATA = {"Content-Type": "application/x-www-form-urlencoded"}


def form(*texts, **files):
    """Build a form from `name=value` texts and files."""
    data = aiohttp.FormData(default_to_multipart=True)
    for text in texts:
        data.add_field(*text.split("=", 1))
    for name, content in files.items():
        data.add_field(name, io.BytesIO(content), filename="upload")
    return data


async def saved(api, method, path, data, **options):
    answer = await api.ask(method, path, data=data, **options)
    assert answer.status in (200, 201), await answer.text()
    return await answer.json()


async def test_form_saves_the_same_job_as_json(api):
    texts = [
        *("schedule=0 3,4 * * *", "schedule=@daily", "timeout=1h", "paused=true", "nice=-5"),
        *("retries=2", "retries.backoff=1.5", "tags=a,b", "tags=c", "exit_codes.success=0-2"),
        *("environment=A=1,2", "environment.B=2", "target.labels=disk=ssd", "description=123"),
        *("limits.memory_bytes=512M", 'job.json={"parameters": [{"name": "P", "default": "1"}]}'),
    ]
    job = {
        "script": "echo hi\n",
        "schedule": ["0 3,4 * * *", "@daily"],
        "timeout_seconds": 3600,
        "paused": True,
        "nice": -5,
        "retries": {"count": 2, "backoff": 1.5},
        "tags": ["a", "b", "c"],
        "exit_codes": {"success": [0, 1, 2]},
        "environment": {"A": "1,2", "B": "2"},
        "target": {"labels": {"disk": "ssd"}},
        "description": "123",
        "limits": {"memory_bytes": 2**29},
        "parameters": [{"name": "P", "default": "1"}],
    }
    await saved(api, "POST", JOBS, form("name=a", *texts, script=b"echo hi\n"))
    assert (await saved(api, "PUT", f"{JOBS}/a", None, json=job))["version"] == 1


@pytest.mark.parametrize(
    ("method", "path", "data"),
    [
        ("PUT", "", codecs.BOM_UTF8 + "echo é\n".encode()),
        ("PATCH", "", "echo é\r\n".encode("utf-16")),
        ("PUT", "/script", "echo é\r\n".encode()),
    ],
)
async def test_uploaded_script_is_decoded(api, method, path, data):
    await api.backend.job(owner="ada")
    job = await saved(api, method, f"{JOBS}/backup{path}", form(script=data))
    assert job["script"] == "echo é\n"
    assert job["owner"] == ("" if (method, path) == ("PUT", "") else "ada")


@pytest.mark.parametrize(
    ("texts", "script", "status", "said"),
    [
        ([], "echo é".encode("latin-1"), 422, "Save the file as UTF-8"),
        ([], b"", 422, "script: is empty"),
        ([], b"x" * (SCRIPT_BYTES_MAX + 1), 422, "at most 1048576"),
        ([], b"x" * 3 * SCRIPT_BYTES_MAX, 413, "at most 1 MiB"),
        (["name=b"], b"x", 422, "name: is specified more than once"),
        (["cron=@daily"], b"x", 422, "did you mean schedule"),
        (["retries=many"], b"x", 422, "retries.count: must be a whole number"),
        (["paused=maybe"], b"x", 422, "true or false"),
        (["environment=A"], b"x", 422, "KEY=VALUE"),
        (["parameters=A"], b"x", 422, "job.json"),
        (["job.json=[]"], b"x", 400, "JSON object"),
        (["a." * 2000 + "=1"], b"x", 422, "unknown field"),
    ],
    ids=range(12),
)
async def test_invalid_form_saves_nothing(api, texts, script, status, said):
    found, problem = await api.problem("POST", JOBS, data=form("name=a", *texts, script=script))
    assert found == status
    assert said in f"{problem['detail']} {problem.get('hint')}"
    assert not api.backend.replica.state.jobs


async def test_script_as_text_is_rejected_because_curl_may_have_cut_it(api):
    status, problem = await api.problem("POST", JOBS, data=form("name=a", "script=echo a"))
    assert status == 422
    assert "-F script=@FILE" in problem["hint"]
    assert not api.backend.replica.state.jobs


@pytest.mark.parametrize(
    "part",
    [
        b'name="\xff"\r\n\r\nx',
        b'name="owner"\r\nContent-Type: text/plain; charset=utf-7\r\n\r\n+2AA-',
    ],
)
async def test_text_that_is_not_unicode_is_rejected(api, part):
    data = b"--b\r\nContent-Disposition: form-data; " + part + b"\r\n--b--\r\n"
    headers = {"Content-Type": "multipart/form-data; boundary=b", "Idempotency-Key": "k"}
    assert (await api.problem("POST", JOBS, data=data, headers=headers))[0] in (400, 422)


async def test_script_endpoint_changes_nothing_else(api):
    await api.backend.job()
    data = form("owner=ada", script=b"true")
    assert (await api.problem("PUT", f"{JOBS}/backup/script", data=data))[0] == 400


async def test_idempotency_key_covers_the_file(api):
    key = {"headers": {"Idempotency-Key": "k"}}
    first = await saved(api, "POST", JOBS, form("name=a", script=b"one"), **key)
    again = await saved(api, "POST", JOBS, form("name=a", script=b"one"), **key)
    assert again["id"] == first["id"]
    other = form("name=a", script=b"two")
    assert await api.wrong_fields("POST", JOBS, data=other, **key) == ["idempotency_key"]


@pytest.mark.parametrize(("method", "path"), [("POST", JOBS), ("PUT", f"{JOBS}/a")])
async def test_form_needs_the_role_and_with_a_cookie_the_csrf_token(api, method, path):
    cookie, csrf = await api.cookie()
    for caller in ({"role": "viewer"}, {"role": None, "headers": cookie}):
        data = form("name=a", script=b"true")
        assert (await api.problem(method, path, data=data, **caller))[0] == 403
    data = form("name=a", f"csrf_token={csrf}", script=b"true")
    assert (await saved(api, method, path, data, role=None, headers=cookie))["script"] == "true"


async def test_json_labeled_as_a_form_is_accepted_only_with_a_token(api):
    data = b'{"name": "a", "script": "echo a+b%20&c"}'
    cookie, csrf = await api.cookie()
    headers = CURL_DATA | cookie | {"X-CSRF-Token": csrf}
    assert (await api.problem("POST", JOBS, data=data, role=None, headers=headers))[0] == 415
    assert (await saved(api, "POST", JOBS, data, headers=CURL_DATA))["script"] == "echo a+b%20&c"
    _, problem = await api.problem("POST", JOBS, data=b"name=a", headers=CURL_DATA)
    assert "curl -F" in problem["hint"]


async def test_missing_body_is_reported_as_such(api):
    assert "is empty" in (await api.problem("POST", JOBS))[1]["detail"]
