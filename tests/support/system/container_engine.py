"""Nodes in containers of the project's image, alone and in a Compose project."""

import json
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tests.support.prerequisites import require
from tests.support.system import reach_probe
from tests.support.system.container_runtimes import IS_DOCKER, ContainerRuntime
from tests.support.waiting import wait_until

CONTAINER_FILES = ROOT / "deploy/container"
DATA_DIR = "/var/lib/croncord"
HANG_SECONDS = 900
NAMES = ("n1", "n2", "n3")
"""The services of the Compose file."""
NON_ROOT = """x-node: &node
  user: croncord
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
"""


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
    """Runs the runtime's commands, and provides a `docker` program that leads to them."""

    def __init__(self, runtime: ContainerRuntime):
        self.runtime = runtime
        programs = runtime.directory / "programs"
        programs.mkdir()
        self._environment = runtime.environment | {"PATH": f"{programs}:{os.environ['PATH']}"}
        if not IS_DOCKER:
            (programs / "docker").write_text(
                f'#!/bin/sh\n[ "$1" = compose ] && shift && exec {require("podman-compose")} "$@"\n'
                f'exec {runtime.path} "$@"\n'
            )
            (programs / "docker").chmod(0o755)
        elif self.attempt("compose", "version").returncode:
            plugins = Path(runtime.variables["DOCKER_CONFIG"], "cli-plugins")
            plugins.mkdir(parents=True)
            (plugins / "docker-compose").symlink_to(require("docker-compose"))
            self("compose", "version")

    def __call__(self, *arguments, **options) -> str:
        return run(self.runtime.path, *arguments, env=self._environment, **options).stdout.strip()

    def attempt(self, *arguments) -> subprocess.CompletedProcess:
        return run(self.runtime.path, *arguments, env=self._environment, check=False)

    def shell(self, script: str, directory: Path) -> str:
        """Run commands from the documentation. The directory names the Compose project."""
        variables = self._environment | {"COMPOSE_PROJECT_NAME": directory.name}
        return run("bash", "-ec", script, cwd=directory, env=variables).stdout

    def load(self, name: str) -> str:
        """Load an image that `tests.containers.build_images` has saved."""
        archive = Path(os.environ["CRONCORD_TEST_IMAGES"], f"{name}.tar")
        self("tag", self("load", "--quiet", "--input", archive).split()[-1], name)
        return name

    def as_root(self, script: str, *volumes: str) -> None:
        """Run a script in the image, where user IDs mean what they mean to a node."""
        mounts = [f"--volume={it}" for it in volumes]
        self("run", "--rm", "--network=none", *mounts, "--entrypoint=sh", "croncord", "-ec", script)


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

    def operator(self) -> str:
        """Return the variable with which the CLI acts as a new operator."""
        token = self.json("token", "create", "operator", "--role", "operator")["token"]
        return f"CRONCORD_TOKEN={token}"

    def reach_of_a_job(self, *files: str) -> list[str]:
        """Return what an operator's job gets of the node's files, sockets and processes."""
        source = Path(reach_probe.__file__).read_text()
        python = ("exec", "-i", self.name, "python3.11", "-")
        self.engine(*python, "list", DATA_DIR, *files, input=source)
        assert f"read {DATA_DIR}/admin.token" in self.engine(*python, input=source)
        node = json.loads(self.sh(f"cat {DATA_DIR}/node.json"))["name"]
        create = f"{self.operator()} croncord job create probe --script - --node {node}"
        self.engine("exec", "-i", self.name, "sh", "-c", create, input=source)
        *reached, end = self.cli("run", "logs", self.run_job("probe")).splitlines()
        assert end == "done"
        return reached

    def wait_run(self, run_id: str, state: str) -> dict:
        seen = {}

        def has_state():
            seen.update(self.json("run", "show", run_id))
            return seen["state"] == state

        try:
            wait_until(has_state, f"a {state} run")
        except AssertionError as error:
            error.add_note(f"{seen}\n{self.log()}")
            raise
        return seen

    def start_job(self, name: str, *options: str) -> dict:
        """Start a job, and return the run once its script has printed "ready"."""
        run_id = self.json("job", "run", name, *options)["id"]
        started = self.wait_run(run_id, "running")
        wait_until(lambda: "ready" in self.cli("run", "logs", run_id, check=False), "the script")
        return started

    def run_job(self, name: str, *options: str) -> str:
        """Run a job until it has succeeded, and return the run ID."""
        return self.json("job", "run", name, "--wait", *options)["id"]


@dataclass
class Project:
    """A copy of the Compose file."""

    engine: Engine
    directory: Path

    def shell(self, script):
        return self.engine.shell(script, self.directory)

    def edit(self, pattern, replacement):
        file = self.directory / "compose.yaml"
        text, count = re.subn(pattern, replacement, file.read_text())
        assert count == 1, pattern
        file.write_text(text)

    def drop_root(self):
        self.edit("x-node: &node\n", NON_ROOT)
        self.shell(header_commands(self.directory / "compose.yaml").splitlines()[0])
        secret = f"{self.directory}/cluster.secret:/secret"
        self.engine.as_root("chgrp 999 /secret && chmod 640 /secret", secret)

    def follow_header(self):
        return self.shell(header_commands(self.directory / "compose.yaml"))

    def node(self, service):
        project = f"label=com.docker.compose.project={self.directory.name}"
        names = self.engine("ps", "--all", "--filter", project, "--format", "{{.Names}}").split()
        (name,) = (it for it in names if re.search(f"[-_]{service}[-_]1$", it))
        return Container(self.engine, name)

    def wait_all_up(self):
        for name in NAMES:
            self.node(name).wait_ready()
        first = self.node("n1")
        try:
            wait_until(lambda: len(first.json("node", "list", "--state", "up")) == 3, "three nodes")
        except AssertionError as error:
            error.add_note(first.cli("node", "list"))
            raise

    def run_everywhere(self, job):
        """Return the logs of one run on each node."""
        self.wait_all_up()
        first = self.node("n1")
        return [first.cli("run", "logs", first.run_job(job, "--node", name)) for name in NAMES]
