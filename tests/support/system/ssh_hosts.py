"""Hosts to roll out to, and what an operator does with them: playbooks, curl, pulling plugs.

The hosts come from a program that is named by CRONCORD_TEST_HOSTS and understands

    up N             start hosts node1 … nodeN that answer to ssh; print `inventory: PATH` at the end
    down             take them away
    exec CMD…        run a command on this machine where the hosts' addresses can be reached
    ssh NODE CMD…    run a command on a host
    kill NODE        pull its plug;   boot NODE   start it again
    cut A B          drop all packets between two hosts;   heal   removes every cut
    pause NODE       freeze everything on a host;   resume NODE   goes on

whether it makes them from containers, virtual machines or a rack. The suites' run.sh scripts
default to tests/testbed/hosts.sh.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from tests import ROOT

PLAYBOOKS = ROOT / "deploy" / "ansible"
HTTP_PORT = 8470
ENDED = ("succeeded", "failed", "timed_out", "killed", "skipped", "missed", "lost")


class Answer(NamedTuple):
    """What a node answered."""

    status: int
    body: bytes
    headers: dict[str, str]
    """Names in lower case."""

    def json(self):
        return json.loads(self.body)


class Host(NamedTuple):
    """A line of the inventory."""

    name: str
    address: str


class Recap(NamedTuple):
    """The last lines of a playbook run, summed over the hosts."""

    changed: int
    failed: int
    unreachable: int
    output: str


class Lab:
    """The hosts, from bare to removed."""

    def __init__(self, program: str, directory: Path) -> None:
        self.program = program
        self.token_file = directory / "admin.token"
        self.tls = directory / "tls"
        """Where the playbooks save the CA."""
        self.inventory = Path()
        self.hosts: list[Host] = []

    def up(self, count: int) -> None:
        said = self.run("up", str(count)).stdout
        self.inventory = Path(re.search(r"^inventory: (.+)$", said, re.MULTILINE)[1])
        found = re.findall(r"^(\S+) ansible_host=(\S+)", self.inventory.read_text(), re.MULTILINE)
        self.hosts = [Host(*each) for each in found]

    def down(self) -> None:
        self.run("down")

    def run(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess:
        ended = subprocess.run(
            [self.program, *arguments], capture_output=True, text=True, check=False
        )
        assert not check or ended.returncode == 0, f"{arguments}\n{ended.stdout}\n{ended.stderr}"
        return ended

    def cut(self, one: Host, other: Host) -> None:
        """Let no packet pass between two hosts."""
        self.run("cut", one.name, other.name)

    def cut_one_way(self, sender: Host, receiver: Host) -> None:
        """Let no packet of one host reach another."""
        self.ssh(receiver, f"iptables -A INPUT -s {sender.address} -j DROP")

    def heal(self) -> None:
        """End all cuts."""
        self.run("heal")

    def ssh(self, host: Host, command: str) -> str:
        return self.run("ssh", host.name, command).stdout

    def in_order_of_start(self) -> list[Host]:
        """Return the hosts, the one whose service started last at the end."""
        show = "systemctl show croncord --value -p ExecMainStartTimestamp --timestamp=us+utc"
        return sorted(self.hosts, key=lambda host: self.ssh(host, show).split()[1:])

    def take_out(self, host: Host) -> None:
        """Take a host out of the inventory; it goes on."""
        lines = self.inventory.read_text().splitlines(keepends=True)
        self.inventory.write_text("".join(x for x in lines if not x.startswith(f"{host.name} ")))
        self.hosts.remove(host)

    def play(
        self,
        playbook: str,
        *options: str,
        wheel: Path | None = None,
        playbooks: Path = PLAYBOOKS,
        **variables,
    ) -> Recap:
        """Run a playbook as an operator would."""
        given = {
            "croncord_token_path": str(self.token_file),
            "croncord_tls_dir": str(self.tls),
            **variables,
        }
        if wheel is not None:
            given["croncord_wheel"] = str(wheel)
            given["croncord_wheelhouse"] = os.environ["CRONCORD_TEST_WHEELHOUSE"]
        ansible = os.environ.get("CRONCORD_TEST_ANSIBLE") or shutil.which("ansible-playbook")
        assert ansible, "there is no ansible-playbook; see tests/rollout/run.sh"
        command = ["env", f"ANSIBLE_CONFIG={playbooks / 'ansible.cfg'}", "ANSIBLE_NOCOLOR=1"]
        command += [ansible, "-i", str(self.inventory), str(playbooks / playbook)]
        command += ["--extra-vars", json.dumps(given), *options]
        return self.recap_of(command)

    def recap_of(self, command: list[str]) -> Recap:
        ended = self.run("exec", *command, check=False)
        said = ended.stdout
        sums = [
            sum(int(number) for number in re.findall(rf"\b{what}=(\d+)", said))
            for what in ("changed", "failed", "unreachable")
        ]
        assert "PLAY RECAP" in said, said + ended.stderr
        return Recap(*sums, said)

    def call(self, host: Host, method: str, path: str, body=None, *options: str) -> Answer:
        """Make one request with curl; status 0 stands for no answer, or one that broke off."""
        if body is not None:
            options += ("--header", "Content-Type: application/json", "--data", json.dumps(body))
        token = self.token_file.read_text().strip()
        return self.curl(
            host, path, "--request", method, "--header", f"Authorization: Bearer {token}", *options
        )

    def curl(self, host: Host, path: str, *options: str) -> Answer:
        """Run curl as it is given."""
        command = ["curl", "--silent", "--max-time", "10", "--dump-header", "/dev/stderr"]
        command += [
            "--cacert",
            str(self.ca_file),
            "--write-out",
            "\n%{http_code}",
            *options,
            self.url(host) + path,
        ]
        ended = subprocess.run([self.program, "exec", *command], capture_output=True, check=False)
        content, _, status = ended.stdout.rpartition(b"\n")
        lines = [line.partition(": ") for line in ended.stderr.decode().splitlines()]
        headers = {name.lower(): value for name, _, value in lines}
        return Answer(int(status) if ended.returncode == 0 else 0, content, headers)

    def get(self, host: Host, path: str):
        answer = self.call(host, "GET", path)
        assert answer.status == 200, (host, path, answer)
        return answer.json()

    @property
    def ca_file(self) -> Path:
        return self.tls / "ca.pem"

    def url(self, host: Host) -> str:
        return f"https://{host.address}:{HTTP_PORT}"

    def is_ready(self, host: Host) -> bool:
        return self.call(host, "GET", "/readyz").status == 200

    def leader(self) -> Host:
        """Return the host that leads, once somebody knows."""

        def found():
            for host in self.hosts:
                answer = self.call(host, "GET", "/api/v1/cluster?stale=allow")
                if answer.status == 200 and answer.json()["leader"]:
                    return next(h for h in self.hosts if h.name == answer.json()["leader"])
            return None

        return wait_for(found, 60, "a leader")

    def wait_run(self, host: Host, run_id: str, *states: str, seconds: float = 180) -> dict:
        """Wait until a run is in one of the states (any final one when none is named)."""

        def reached():
            answer = self.call(host, "GET", f"/api/v1/runs/{run_id}")
            run = answer.json() if answer.status == 200 else {}
            return run if run.get("state") in (states or ENDED) else None

        return wait_for(reached, seconds, f"run {run_id} in {states or ENDED}")


class Shell:
    """Root's shell on a host."""

    def __init__(self, lab, host):
        self.lab, self.name, self.address = lab, host.name, host.address

    def __call__(self, commands, *, status=0):
        done = self.lab.run("ssh", self.name, f"set -e\n{commands}", check=False)
        assert done.returncode == status, f"{self.name}: {commands}\n{done.stdout}\n{done.stderr}"
        return done

    def json(self, command):
        return json.loads(self(f"croncord {command} --json").stdout)

    def put(self, name, content):
        command = [self.lab.program, "ssh", self.name, f"cat > {name}"]
        subprocess.run(command, input=content, check=True)

    def get(self, name):
        command = [self.lab.program, "ssh", self.name, f"cat {name}"]
        return subprocess.run(command, capture_output=True, check=True).stdout

    def install(self, command, package=None):
        self.put(
            "croncord_new.deb", Path(package or os.environ["CRONCORD_TEST_PACKAGE"]).read_bytes()
        )
        self(command.replace("…", "new"))

    def add_packages(self, *names):
        """Install Debian packages. This machine downloads them from the host's package sources."""
        with tempfile.TemporaryDirectory() as place:
            Path(place, "status").write_bytes(self.get("/var/lib/dpkg/status"))
            options = [f"-oDir::State::status={place}/status", f"-oDir::Cache={place}"]
            Path(place, "lists").mkdir()
            self("cd /etc/apt; tar -cf ~/sources.tar sources.list*")
            subprocess.run(["tar", "-xC", place], input=self.get("sources.tar"), check=True)
            options += [
                f"-oDir::Etc::SourceList={place}/sources.list",
                f"-oDir::Etc::SourceParts={place}/sources.list.d",
                f"-oDir::State::Lists={place}/lists",
                "-oAcquire::Languages=none",
                "-oDebug::NoLocking=1",
            ]
            subprocess.run(["apt-get", "update", "-qq", "--error-on=any", *options], check=True)
            options += ["--download-only", "--no-install-recommends"]
            subprocess.run(["apt-get", "install", "-qq", *options, *names], check=True)
            if not any(Path(place).glob("archives/*.deb")):  # the server variant has some
                return
            self.put("debs.tar", subprocess.check_output(["tar", "-cC", place, "archives"]))
        self(
            "tar xf debs.tar; mv archives/*.deb /tmp; dpkg -i /tmp/*.deb || dpkg -iE /tmp/*.deb"
        )  # twice for Pre-Depends

    def twice(self, command):
        """Run a setup command, and check that repeating it neither restarts nor changes the node."""
        first = self(command)
        state = "systemctl show -p InvocationID croncord; cat /etc/croncord/croncord.toml"
        before = self(state).stdout
        assert "already" in self(command).stdout
        assert self(state).stdout == before
        assert not self("find /var/lib/croncord -maxdepth 1 ! -user root").stdout
        return first

    def node_states(self):
        return {node["name"]: node["state"] for node in self.json("node list")}


def wait_for(check, seconds: float, what: str):
    """Return the first true value of `check`, asked twice a second; fail after `seconds`."""
    deadline = time.monotonic() + seconds
    while not (found := check()):
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}"
        time.sleep(0.5)
    return found
