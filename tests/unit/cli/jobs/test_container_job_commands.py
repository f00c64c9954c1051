import json

import pytest

from croncord.domain.model import Container

pytestmark = pytest.mark.heavy


@pytest.fixture
def job(croncord, tmp_path, monkeypatch):
    """Run `croncord job ...`, which must succeed, on a node that has a job with a command."""

    def run(*arguments):
        status, out, err = croncord("job", *arguments)
        assert status == 0, out + err
        return out

    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.sh").write_text("true\n")
    run("create", "report", "--image", "tools:1", "--command", "tool 'a, b'", "--volume", "/a:/b")
    return run


def test_job_is_shown_and_found_by_image(job):
    assert all(it in job("show", "report") for it in ("tools:1", "tool 'a, b'", "/a:/b"))
    assert json.loads(job("show", "report", "--json"))["script"] == ""
    assert "report" in job("list", "tools:1")
    assert "report" not in job("list", "tools:2")


@pytest.mark.parametrize("selection", [["report"], ["--with-tag", "prod", "--yes"]])
def test_edits_switch_between_command_script_and_host(job, croncord, node, selection):
    job("edit", "report", "--add-tag", "prod")
    assert "tools:1 -> tools:2" in job("edit", *selection, "--image", "tools:2")
    status, out, err = croncord("job", "edit", *selection, "--no-container")
    assert status
    assert "--script" in out + err
    job("edit", *selection, "--script", "a.sh", "--add-volume", "/c:/d")
    assert node.job("report").container == Container(image="tools:2", volumes=("/a:/b", "/c:/d"))
    job("edit", *selection, "--command", "tool")
    assert node.job("report").script == ""
    job("edit", *selection, "--no-container", "--script", "a.sh")
    assert "container" not in json.loads(job("show", "report", "--json"))


@pytest.mark.parametrize(("file", "options"), [("a.toml", []), ("a.json", ["--json"])])
def test_export_applies_without_changes(job, tmp_path, file, options):
    (tmp_path / file).write_text(text := job("export", *options))
    assert "script" not in text
    assert "1 unchanged" in job("apply", "-f", file)


def test_apply_replaces_a_script_with_a_command(job, node, tmp_path):
    job("edit", "report", "--script", "a.sh")
    (tmp_path / "a.yaml").write_text("name: report\ncontainer: {image: 'tools:2', command: a -v}\n")
    plan = job("apply", "-f", "a.yaml")
    assert all(it in plan for it in ("container.image", "tools:2"))
    assert node.job("report").container == Container(image="tools:2", command=("a", "-v"))


def test_container_is_not_removed_unnoticed(job, croncord, tmp_path):
    assert "--no-container" in croncord("job", "edit", "report", "--image", "")[2]
    (tmp_path / "a.toml").write_text('name = "report"\nscript = "true"\n')
    assert "removes the container" in "".join(croncord("job", "plan", "-f", "a.toml")[1:])


def test_audit_log_has_the_image_but_not_the_arguments(job, croncord):
    job("edit", "report", "--image", "tools:2")
    log = str(json.loads(croncord("audit", "--json")[1]))
    assert "image tools:1 → tools:2" in log
    assert "volumes /a:/b" in log
    assert "a, b" not in log


def test_image_alone_with_all_options_is_shown_and_exported(job, node, tmp_path):
    options = "--container-user 1000:1000 --network-name shop --shm-size 1G --pull newer"
    job("create", "own", "--image", "a", "--args=-v 'a b'", "--volume", "up:/up", *options.split())
    assert node.job("own").container == Container(
        image="a",
        args=("-v", "a b"),
        volumes=("up:/up",),
        user="1000:1000",
        network_name="shop",
        shm_size=2**30,
        pull="newer",
    )
    shown = job("show", "own")
    assert all(it in shown for it in ("-v 'a b'", "up:/up", "1000:1000", "shop", "1 GiB", "newer"))
    (tmp_path / "a.toml").write_text(job("export"))
    assert "2 unchanged" in job("apply", "-f", "a.toml")


def test_script_command_and_args_replace_each_other(job, node):
    def code(*options):
        job("edit", "report", *options)
        spec = node.job("report")
        return spec.script, spec.container.command, spec.container.args

    assert code("--args", "a") == ("", (), ("a",))
    assert code("--script", "a.sh", "--use-entrypoint") == ("true\n", (), ())
    assert code("--args", "") == ("", (), ())
    assert code("--command", "b") == ("", ("b",), ())


@pytest.mark.parametrize(
    "options", [("--command", ""), ("--script", "/dev/null"), ("--args", "a", "--command", "b")]
)
def test_empty_or_conflicting_code_does_not_run_the_image_instead(job, croncord, options):
    for verb in (("create", "new", "--image", "a"), ("edit", "report")):
        status, _, err = croncord("job", *verb, *options)
        assert status
        assert "ENTRYPOINT" in err


def test_empty_script_file_does_not_run_the_image_instead(job, croncord, tmp_path):
    (tmp_path / "a.sh").write_text("")
    (tmp_path / "a.toml").write_text('name = "a"\ncontainer = "a"\nscript_file = "a.sh"\n')
    status, out, err = croncord("job", "apply", "-f", "a.toml")
    assert status
    assert "a.sh is empty" in out + err
