"""Files that a run is started with: kept beside its output, and given to the run that repeats it."""

import pytest

from croncord.errors import Conflict, Invalid, NotFound, TooLarge
from croncord.protocol.ports import LogKey
from croncord.service.runs import input_files
from croncord.service.runs.input_files import InputFile, file_name
from tests.support.backend.services import ADMIN, OPERATOR

ASKED = [{"name": "REPORT", "kind": "file"}, {"name": "NOTE"}]


async def pieces(*data):
    for piece in data:
        yield piece


def report(*data, name="report.csv"):
    return {"REPORT": InputFile(name, pieces(*data))}


async def contents(backend, run_id):
    """Return what a run was given, by name."""
    stored, _ = await backend.services.runs.files(OPERATOR, run_id, attempt=0)
    found = {}
    for file, at in (await stored.listing()).places():
        found[file.name] = b"".join([piece async for piece in stored.contents(file, at)])
    return found


@pytest.mark.parametrize("data", [[], [b"a,b\n", b"1,2\n"], [b"0" * 70_000, b"1" * 200_000]])
async def test_a_run_and_its_repetitions_have_files_of_their_own(backend, data):
    await backend.job("load", parameters=ASKED)
    run = await backend.services.jobs.run(OPERATOR, "load", files=report(*data))
    assert (run.given, run.environment) == ({"REPORT": "report.csv"}, {"NOTE": ""})
    wanted = {"REPORT/report.csv": b"".join(data)}
    assert await contents(backend, run.id) == wanted

    again = await backend.services.reruns.rerun(OPERATOR, run.id)
    other = await backend.services.jobs.run(
        OPERATOR, "load", files=report(b"new", name="b"), like=run.id
    )
    await backend.launch(again.id)
    await backend.finish(again.id, "failed")
    on = await backend.services.reruns.resume(OPERATOR, again.id)
    await backend.logs.delete([LogKey(run.id, 0).files])
    assert await contents(backend, again.id) == await contents(backend, on.id) == wanted
    assert await contents(backend, other.id) == {"REPORT/b": b"new"}
    with pytest.raises(Conflict, match="are not available"):
        await backend.services.reruns.rerun(OPERATOR, run.id)


@pytest.mark.parametrize(
    ("parameters", "files", "message"),
    [
        ({"REPORT": "/etc/passwd"}, {}, "must be an uploaded file"),
        ({}, {"NOTE": b"1"}, "does not accept a file"),
        ({}, {"OTHER": b"1"}, "unknown parameter; the job accepts REPORT, NOTE"),
    ],
)
async def test_text_is_no_file_and_a_file_no_text(backend, parameters, files, message):
    await backend.job("load", parameters=ASKED)
    given = {name: InputFile("x", pieces(data)) for name, data in files.items()}
    with pytest.raises(Invalid, match=message):
        await backend.services.jobs.run(OPERATOR, "load", parameters=parameters, files=given)


async def test_a_required_file_has_to_come(backend):
    required = [{"name": "REPORT", "kind": "file", "required": True}]
    await backend.job("load", parameters=required)
    with pytest.raises(Invalid, match="is required"):
        await backend.services.jobs.run(OPERATOR, "load")
    run = await backend.services.jobs.run(OPERATOR, "load", files=report(b"1"))
    assert (await backend.services.reruns.rerun(OPERATOR, run.id)).given == run.given


async def test_nothing_stays_of_files_with_which_nothing_was_started(backend, monkeypatch):
    await backend.job("load", parameters=ASKED)
    kept = []
    keep = backend.logs.open

    async def note(key, **options):
        kept.append(key)
        return await keep(key, **options)

    monkeypatch.setattr(backend.logs, "open", note)
    run = backend.services.jobs.run
    first = await run(OPERATOR, "load", files=report(b"1"), idempotency_key="k")
    assert await run(OPERATOR, "load", files=report(b"1"), idempotency_key="k") == first
    monkeypatch.setattr(input_files, "BYTES_MAX", 10)
    with pytest.raises(TooLarge):
        await run(OPERATOR, "load", files=report(b"12345", b"678901"))
    assert len(kept) == 2
    assert [backend.logs.status(key) is not None for key in kept] == [True, False]


async def test_a_run_without_files_has_none(backend):
    await backend.job("load", parameters=ASKED)
    run = await backend.services.jobs.run(ADMIN, "load")
    with pytest.raises(NotFound, match="has no input files"):
        await contents(backend, run.id)


@pytest.mark.parametrize(
    ("sent", "name"),
    [
        ("report.csv", "report.csv"),
        ("../../etc/passwd", "passwd"),
        ("C:\\Users\\ada\\März 1.xlsx", "März 1.xlsx"),
        ("a\x00b\n", "ab"),
        ("..", "file"),
        ("", "file"),
        ("/", "file"),
        ("ä" * 200 + ".csv", "ä" * 125 + ".csv"),
    ],
)
def test_a_file_has_its_own_name_and_no_directory(sent, name):
    assert file_name(sent) == name
