import pytest

from croncord.protocol.ports import LogKey
from tests.support.backend.artifacts import leave

LEFT = {"report.csv": b"a,b\n", "sub/two\nlines": b"\0" * 100_000, "März": b""}


@pytest.fixture
def run(node):
    async def play():
        backend = node.backend
        await backend.job("backup")
        run = (await backend.run()).id
        await backend.launch(run)
        files = await leave(backend.logs, LogKey(run, 1), LEFT | {"huge": b"x" * 2_000_000})
        await backend.finish(run, files=files)
        return run

    return node.do(play())


def test_files_of_a_run_are_listed_and_downloaded(croncord, run, tmp_path):
    status, out, err = croncord("run", "artifacts", run)
    assert status == 0
    assert [line.split()[0] for line in out.splitlines()] == [
        "NAME",
        "März",
        "report.csv",
        "sub/two\\nlines",
    ]
    assert (
        err
        == "not stored: huge: total artifact size would exceed 1048576 bytes (limits.files_bytes)\n"
    )
    assert "3 files, 100.0 kB; 1 not stored" in croncord("run", "show", run)[1]
    for _ in range(2):  # what is there already is replaced
        status, out, _ = croncord("run", "artifacts", run, "--to", str(tmp_path / "new"))
        assert (status, out) == (0, f"Downloaded 3 files to {tmp_path / 'new'}.\n")
    found = {
        str(path.relative_to(tmp_path / "new")): path.read_bytes()
        for path in (tmp_path / "new").rglob("*")
        if path.is_file()
    }
    assert found == LEFT


def test_some_files_are_chosen_by_name(croncord, run, tmp_path):
    assert croncord("run", "artifacts", run, "report.csv", "--to", str(tmp_path / "one"))[0] == 0
    assert [path.name for path in (tmp_path / "one").iterdir()] == ["report.csv"]
    status, _, err = croncord("run", "artifacts", run, "report.cvs", "--to", str(tmp_path / "two"))
    assert status != 0
    assert "artifact not found: report.cvs" in err
    assert not (tmp_path / "two").exists()


def test_a_directory_that_cannot_be_written_to_is_named(croncord, run, tmp_path):
    (tmp_path / "file").touch()
    status, _, err = croncord("run", "artifacts", run, "--to", str(tmp_path / "file"))
    assert status != 0
    assert str(tmp_path / "file") in err
