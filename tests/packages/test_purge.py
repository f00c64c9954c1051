"""The Debian package's purge, in a mount namespace with its own /var/lib, /etc and /run."""

import os
import shlex

import pytest

from tests import ROOT
from tests.support.system.source_copies import run

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: run the tests with sudo")

PRIVATE = ("var/lib", "etc", "run")
DATA = "var/lib/croncord"


@pytest.fixture
def purge(tmp_path):
    """Create files below `tmp_path`, bind-mount some of its directories, and return the output."""

    def run_postrm(files, mounts=()):
        for name in PRIVATE:
            (tmp_path / name).mkdir(parents=True, exist_ok=True)
        for name in files:
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).touch()
        commands = []
        for source, target in [*zip(PRIVATE, PRIVATE, strict=True), *mounts]:
            commands.append(["mkdir", "-p", f"/{target}"])
            commands.append(["mount", "--no-mtab", "--bind", f"{tmp_path}/{source}", f"/{target}"])
        commands.append(["sh", f"{ROOT}/deploy/packages/deb/postrm", "purge"])
        return run("unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, commands)))

    return run_postrm


def files_in(directory):
    return {str(it.relative_to(directory)) for it in directory.rglob("*") if it.is_file()}


def test_purge_deletes_data_and_configuration_and_follows_no_link(purge, tmp_path):
    (tmp_path / DATA).mkdir(parents=True)
    (tmp_path / DATA / "link").symlink_to("../other")
    files = [f"{DATA}/{name}" for name in ("raft/log", ".ssh/key", "..odd", "-r", "a b")]
    files += ["etc/croncord/secret", "etc/systemd/system/croncord.service.d/user.conf"]
    assert "kept" not in purge([*files, "var/lib/other/file"])
    assert files_in(tmp_path) == {"var/lib/other/file"}
    assert not list(tmp_path.rglob("croncord*"))


def test_purge_succeeds_if_the_directories_are_already_deleted(purge):
    assert "kept" not in purge([])


def test_purge_empties_a_data_directory_that_is_a_mount_point(purge, tmp_path):
    output = purge(["disk/raft/log", "disk/.ssh/key", "etc/croncord/secret"], [("disk", DATA)])
    assert "kept the mount point /var/lib/croncord\n" in output
    assert files_in(tmp_path) == set()
    assert not list((tmp_path / "disk").iterdir())


@pytest.mark.parametrize("place", ["logs", "runs/exports", "runs/year 2026/[a]*\\n"])
def test_purge_keeps_and_names_a_file_system_below_the_data_directory(purge, tmp_path, place):
    files = ["share/report", f"{DATA}/cluster.secret", f"{DATA}/runs/.ssh/key"]
    output = purge(files, [("share", f"{DATA}/{place}")])
    assert f"mounted at /{DATA}/{place}, with its files" in output
    assert files_in(tmp_path) == {"share/report"}


def test_purge_keeps_and_names_the_target_of_a_linked_data_directory(purge, tmp_path):
    (tmp_path / "var/lib").mkdir(parents=True)
    (tmp_path / DATA).symlink_to("elsewhere")
    assert "target /var/lib/elsewhere may contain secrets" in purge(["var/lib/elsewhere/raft/log"])
    assert files_in(tmp_path) == {"var/lib/elsewhere/raft/log"}
    assert not (tmp_path / DATA).is_symlink()


def test_purge_keeps_and_names_the_home_directory_of_jobs(purge, tmp_path):
    output = purge([f"{DATA}-jobs/.pgpass", f"{DATA}/cluster.secret"])
    assert output.count("kept") == 1
    assert "kept /var/lib/croncord-jobs, the home directory of jobs" in output
    assert files_in(tmp_path) == {f"{DATA}-jobs/.pgpass"}


def link_from_job_home(data_dir, name):
    (data_dir / "job-home").mkdir(parents=True, exist_ok=True)
    (data_dir / "job-home" / name).symlink_to(f"../{name}")


def test_purge_keeps_a_home_in_the_data_directory_with_its_owners_linked_files(purge, tmp_path):
    data_dir = tmp_path / DATA
    link_from_job_home(data_dir, ".ssh")
    link_from_job_home(data_dir, "cluster.secret")
    (data_dir / ".ssh").mkdir()
    for name in ("job-home", ".ssh"):
        os.chown(data_dir / name, 999, 999)
    output = purge([f"{DATA}/{it}" for it in (".ssh/key", "cluster.secret", "raft/log")])
    assert "kept /var/lib/croncord/job-home, the home directory of jobs" in output
    assert {it.name for it in data_dir.iterdir()} == {"job-home", ".ssh"}
    assert (data_dir / "job-home/.ssh/key").exists()


def test_purge_deletes_home_directories_without_files(purge, tmp_path):
    link_from_job_home(tmp_path / DATA, ".ssh")
    (tmp_path / DATA / ".ssh").mkdir()
    (tmp_path / f"{DATA}-jobs").mkdir()
    assert "kept" not in purge([f"{DATA}/cluster.secret"])
    assert not list(tmp_path.rglob("croncord*"))


def test_purge_keeps_and_names_old_copies(purge, tmp_path):
    copies = [f"{DATA}.before-1", f"{DATA}.left-2", f"{DATA}.old", "etc/croncord.bak"]
    files = {f"{copy}/cluster.secret" for copy in copies}
    output = purge(files)
    assert [it for it in copies if f"kept /{it}, which may contain secrets" not in output] == []
    assert files_in(tmp_path) == files
