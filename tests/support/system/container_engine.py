"""Podman or Docker, as chosen by the variables that tests/containers/run.sh describes."""

import json
import os
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tests.support.waiting import wait_until

CONTAINER_FILES = ROOT / "deploy/container"
DATA_DIR = "/var/lib/croncord"
HANG_SECONDS = 900


def header_commands(path: Path) -> str:
    """Return the shell commands in the comment at the top of a file."""
    return "\n".join(line[4:] for line in path.read_text().splitlines() if line.startswith("#   "))


def run(*command, check=True, **options) -> subprocess.CompletedProcess:
    options.setdefault("input", "")
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=HANG_SECONDS, **options
    )
    assert not (check and done.returncode), f"{command}\n{done.stdout}\n{done.stderr[-3000:]}"
    return done


class Engine:
    """Runs the engine's commands, and provides a `docker` program that leads to them."""

    def __init__(self, programs: Path):
        name = os.environ["CRONCORD_TEST_ENGINE"]
        self.is_podman = "podman" in name
        self.wrapper = shlex.split(os.environ.get("CRONCORD_TEST_WRAPPER", ""))
        self._command = [*self.wrapper, name]
        compose = "podman-compose" if self.is_podman else f"{name} compose"
        compose = os.environ.get("CRONCORD_TEST_COMPOSE", compose)
        build = os.environ.get("CRONCORD_TEST_BUILD", shlex.join([*self._command, "build"]))
        (programs / "docker").write_text(
            f"#!/bin/sh\nPATH={shlex.quote(os.environ['PATH'])}\n"
            "case $1 in\n"
            f'  build) shift; exec {build} "$@" ;;\n'
            f'  compose) shift; exec {shlex.join(self.wrapper)} {compose} "$@" ;;\n'
            f'  *) exec {shlex.join(self._command)} "$@" ;;\n'
            "esac\n"
        )
        (programs / "docker").chmod(0o755)
        self._path = f"{programs}:{os.environ['PATH']}"

    def __call__(self, *arguments, **options) -> str:
        return run(*self._command, *arguments, **options).stdout.strip()

    def attempt(self, *arguments) -> subprocess.CompletedProcess:
        return run(*self._command, *arguments, check=False)

    def shell(self, script: str, directory: Path) -> str:
        """Run commands from the documentation. The directory names the Compose project."""
        variables = os.environ | {"PATH": self._path, "COMPOSE_PROJECT_NAME": directory.name}
        return run("bash", "-ec", script, cwd=directory, env=variables).stdout


@dataclass
class Container:
    """A container that runs a node."""

    engine: Engine
    name: str

    def cli(self, *arguments, **options) -> str:
        return self.engine("exec", "-i", self.name, "croncord", *arguments, **options)

    def json(self, *arguments, **options):
        return json.loads(self.cli(*arguments, "--json", **options))

    def sh(self, script: str) -> str:
        return self.engine("exec", self.name, "sh", "-ec", script)

    def inspect(self, field: str) -> str:
        return self.engine("inspect", "--format", f"{{{{.{field}}}}}", self.name)

    def log(self) -> str:
        done = self.engine.attempt("logs", self.name)
        return done.stdout + done.stderr

    def wait_ready(self) -> None:
        def is_ready():
            done = self.engine.attempt("exec", self.name, "croncord", "cluster", "status")
            return done.returncode == 0

        try:
            wait_until(is_ready, f"the node in {self.name}")
        except AssertionError as error:
            error.add_note(self.log())
            raise

    def create_job(self, name: str, script: str, *options: str) -> None:
        self.cli("job", "create", name, "--script", "-", *options, input=script)

    def wait_run(self, run_id: str, state: str) -> None:
        wait_until(lambda: self.json("run", "show", run_id)["state"] == state, f"a {state} run")

    def run_job(self, name: str, *options: str) -> str:
        """Run a job until it has succeeded, and return the run ID."""
        return self.json("job", "run", name, "--wait", *options)["id"]
