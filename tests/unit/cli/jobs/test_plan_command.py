import json

import pytest

from croncord.cli.jobs.checkout import Checkout
from croncord.features.sources.operations import SourceBody, SourceDefinition
from croncord.features.sources.service import SourceService
from tests.support.backend.services import ADMIN
from tests.support.servers.git_servers import Repository

pytestmark = pytest.mark.heavy

JOB = "name = 'a'\nschedule = '0 3 * * *'\nscript_file = '../a.sh'\n"
OTHER = "name = 'b'\nscript = 'true'\n"


@pytest.fixture
def repository(tmp_path, monkeypatch):
    repository = Repository(tmp_path / "repository")
    repository.commit({"jobs/a.toml": JOB, "a.sh": "echo a\n", "jobs/team/b.toml": OTHER})
    monkeypatch.chdir(repository.directory)
    return repository


@pytest.fixture
def plan(croncord, repository):
    return lambda *options: croncord("job", "plan", "-f", "jobs", *options)


@pytest.fixture
def source(croncord, node, repository):
    body = SourceBody(repository=repository.url, path="jobs/")
    node.do(
        node.backend.services.get(SourceService).put(
            ADMIN, SourceDefinition(source="shop", body=body)
        )
    )
    assert croncord("source", "sync", "shop")[0] == 0


def test_shows_fields_scripts_runs_and_deletions_without_applying(plan, node):
    node.do(node.backend.job("old"))
    status, out, err = plan("--prune")
    assert (status, len(node.state.jobs)) == (0, 1)
    for text in (
        '+ create a\n    schedule: ["0 3 * * *"]',
        "+echo a",
        "gains 7 runs",
        "- delete old",
    ):
        assert text in out
    assert (
        err
        == "Skipped (subdirectories need --recursive): team\nschedule: a: At 03:00 every day (UTC)\n"
    )
    assert plan("--recursive")[1].endswith("2 to create, 0 unchanged.\n")


@pytest.mark.parametrize(
    "line", ["=", "nice = 99", "secrets = ['KEY']", "parameters = [{name = 'P', pattern = '('}]"]
)
def test_every_format_reports_an_error_with_its_line(plan, repository, line):
    repository.commit({"jobs/a.toml": JOB + line})
    text, markdown, data = plan(), plan("--markdown"), plan("--json")
    assert text[0] == markdown[0] == data[0] == 1
    assert "rejected: jobs/a.toml:4: " in text[2]
    assert "\njobs/a.toml:4: " in markdown[1]
    assert [(it["file"], it["line"]) for it in json.loads(data[1])["errors"]] == [
        ("jobs/a.toml", 4)
    ]


def test_markdown_reports_a_failed_request(plan):
    status, out, _ = plan("--markdown", "--source", "typo")
    assert (status, "source 'typo' not found" in out) == (5, True)


@pytest.mark.parametrize(
    "options", [("--json", "--markdown"), ("--source=a", "--prune"), ("--source=",)]
)
def test_contradictory_options_are_refused(plan, options):
    assert plan(*options)[:2] == (2, "")


@pytest.mark.usefixtures("source")
def test_a_source_is_planned_from_the_tracked_files_in_its_path(plan, croncord, repository):
    (repository.directory / "jobs/new.toml").write_text("[")
    note = "note: Skipped until you run `git add`: jobs/new.toml\n"
    assert plan("--source", "shop") == (0, "2 unchanged.\n", note)
    (repository.directory / "jobs/team/b.toml").unlink()
    assert plan("--source", "shop")[1] == "! orphan b\n1 to orphan, 1 unchanged.\n"
    status, _, err = croncord("job", "plan", "-f", "jobs/a.toml", "--source", "shop")
    assert (status, "source shop reads 'jobs', not 'jobs/a.toml'" in err) == (2, True)


@pytest.mark.usefixtures("source")
def test_apply_needs_an_override_for_managed_jobs_and_never_prunes_them(croncord, node, repository):
    (repository.directory / "a.sh").write_text("echo fixed\n")
    apply = ("job", "apply", "-f", "jobs/a.toml", "--prune")
    assert (croncord(*apply)[0], node.job("a").script) == (1, "echo a\n")
    assert croncord(*apply, "--override", "hotfix")[0] == 0
    assert (node.job("a").script, len(node.state.jobs)) == ("echo fixed\n", 2)


@pytest.mark.usefixtures("source")
def test_removing_the_last_job_file_is_planned_as_held(plan, repository):
    repository.git("rm", "-qr", "jobs")
    status, out, err = plan("--source", "shop")
    assert (status, out.splitlines()[-1]) == (0, "2 to orphan, 0 unchanged.")
    assert "--allow-deletes" in err


def test_a_checkout_rejects_what_a_sync_could_not_read(repository):
    root = repository.directory
    (root / "jobs/link").symlink_to("team")
    repository.commit(
        {
            ".gitattributes": "a.sh filter=lfs",
            ".gitignore": "ignored.sh",
            "a.sh": "version https://git-lfs.github.com/spec/v1\n",
            "ignored.sh": "true",
            "jobs/c.toml": "name = 'c'\nscript_file = '../ignored.sh'",
        }
    )
    (root / "a.sh").write_text("echo downloaded by Git LFS\n")
    pointer, ignored, link = Checkout(root / "jobs").read("shop", ()).errors
    assert "Git LFS pointer" in pointer.message
    assert "does not exist in the repository" in ignored.message
    assert "symbolic link" in link.message


def test_a_sparse_checkout_gives_all_jobs(repository):
    repository.git("sparse-checkout", "set", "other")
    files = Checkout(repository.directory / "jobs").read("shop", ())
    assert [it.spec.name for it in files.definitions] == ["a", "b"]
