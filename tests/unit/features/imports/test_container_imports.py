"""Imports of jobs that use containers."""

import json

import pytest

from croncord.domain.model import Container, JobSpec
from croncord.features.imports.container_commands import container_notes

IMAGE = "registry.example.com/report:1"
SHELL = {
    "name": "a",
    "schedule": "@daily",
    "executor": "shell",
    "executor_config": {"command": "true"},
}


def docker(**config):
    return SHELL | {"executor": "docker", "executor_config": {"image": IMAGE, **config}}


@pytest.fixture
def import_dkron(croncord, tmp_path):
    def run(*jobs):
        (tmp_path / "jobs").write_text(json.dumps(jobs))
        return json.loads(croncord("import", "dkron", str(tmp_path / "jobs"), "--json")[1])

    return run


@pytest.mark.parametrize(
    ("script", "is_noted"),
    [
        ("cd /srv && sudo podman --log-level=error run x", True),
        ("docker compose -f /srv/a.yml run --rm x", True),
        ("docker-compose exec db dump", True),
        ("docker container \\\n  run x", True),
        ("docker system prune -f", False),
        ("# docker run x\ntrue", False),
        ("/opt/clean-docker run", False),
    ],
)
def test_container_commands_are_recognized(script, is_noted):
    assert bool(container_notes(JobSpec(name="a", script=script))) == is_noted


@pytest.mark.parametrize("command", ["report, last week", 'report "last week"'])
def test_the_docker_executor_becomes_a_paused_container_job(import_dkron, croncord, node, command):
    job = docker(command=command, volumes="/a:/a, /b:/b:ro", env="A=1")
    assert "ENTRYPOINT" in str(import_dkron(job))
    spec = node.state.job_named("a").spec
    assert spec.container == Container(
        image=IMAGE, volumes=("/a:/a", "/b:/b:ro"), command=("report", "last week")
    )
    assert (spec.paused, spec.environment) == (True, {"A": "1"})
    assert IMAGE in croncord("job", "export")[1]
    croncord("job", "resume", "a")
    assert import_dkron(job)[0]["change"] == "unchanged"
    assert import_dkron(docker(command="other"))[0]["kept"] == ["container"]


@pytest.mark.parametrize(
    "config",
    [
        {"command": "a; b"},
        {"command": "a", "volumes": "./data:/a"},
        {"command": "a", "image": ""},
    ],
)
def test_a_container_that_cannot_be_converted_is_rejected(import_dkron, config):
    assert "container." in import_dkron(docker(**config))[0]["refused"]


def test_a_container_without_a_command_runs_its_image(import_dkron, node):
    import_dkron(docker(volumes="data:/a"))
    assert node.state.job_named("a").spec.runs_image_alone


def test_an_import_does_not_move_a_host_job_into_a_container(import_dkron):
    import_dkron(SHELL)
    assert "runs on the host" in import_dkron(docker(command="a"))[0]["refused"]
