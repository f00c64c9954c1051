"""A command imports only what it needs, because imports are most of its CPU time."""

import json
import subprocess
import sys

import pytest

from croncord.__main__ import NODE_NOUNS, NOUNS
from croncord.cli.command_tree import verbs_of
from croncord.cli.main import noun_parser

SERVER = {
    *("aiohttp", "jinja2", "cryptography", "pysyncobj", "lmdb", "psutil", "tomlkit", "jwt"),
    *("icalendar", "aiosmtplib", "markdown_it", "yaml", "http.client"),
    *(f"croncord.{it}" for it in ("state", "service", "web", "raft", "node", "logs", "daemon")),
}
VALIDATION = {"croncord.domain.jobs.validation", "croncord.jobfiles.reader"}
SCHEDULES = {"croncord.schedule", "croniter", "dateutil", *VALIDATION}
CLIENT = {"asyncio", "ssl", "yarl", "croncord.client", "croncord.operations", *SCHEDULES}

BUDGETS = {
    "--version": (55, CLIENT),
    "--help": (55, CLIENT),
    "completion bash": (55, CLIENT),
    "jo\t": (55, CLIENT),
    "status": (125, SCHEDULES),
    "job list": (110, SCHEDULES),
    "job show a": (110, SCHEDULES),
    "job run a": (135, SCHEDULES),
    "job pause a": (120, SCHEDULES),
    "job history a": (130, SCHEDULES),
    "job edit a --timeout 1h": (130, SCHEDULES),
    "job sh\t": (110, SCHEDULES),
    "job show \t": (110, SCHEDULES),
    "job --help": (215, set()),
    "run list": (120, SCHEDULES),
    "run --help": (135, SCHEDULES),
    "node list": (120, SCHEDULES),
    "cluster status": (125, SCHEDULES),
    "problem list": (100, SCHEDULES),
    "failure list": (100, SCHEDULES),
    "schedule preview @daily": (130, VALIDATION),
    "user list": (100, SCHEDULES),
    "token list": (100, SCHEDULES),
    "setup-link --help": (100, SCHEDULES),
    "doctor --help": (130, SCHEDULES),
    "workflow list": (120, SCHEDULES),
    "calendar list": (120, VALIDATION),
    "webhook --help": (110, SCHEDULES),
    "notification list": (110, SCHEDULES),
    "secret list": (100, SCHEDULES),
    "source list": (120, SCHEDULES),
    "audit --help": (110, SCHEDULES),
    "discover --help": (130, SCHEDULES),
    "import --help": (240, set()),
    "mcp --help": (100, SCHEDULES),
}
"""By command line: how many of our modules it may import, and what it must avoid besides SERVER.

A tab character asks for completions.
"""

RUN_EACH = """
import contextlib, io, json, os, sys
from croncord.__main__ import main

def run(line):
    if line.endswith("\\t"):
        line = f"croncord {line[:-1]}"
        os.environ.update(_ARGCOMPLETE="1", COMP_LINE=line, COMP_POINT=str(len(line)))
        os.environ["_ARGCOMPLETE_STDOUT_FILENAME"] = os.devnull
        os._exit = sys.exit
    try:
        return main(line.split())
    except SystemExit as end:
        return end.code

for line in sys.argv[1:]:
    if os.fork():
        os.wait()
        continue
    leave = os._exit
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())):
        status = run(line)
    print(json.dumps([line, status, [*sys.modules]]), flush=True)
    leave(0)
"""


def test_every_client_command_has_a_budget():
    assert {*NOUNS} - {*NODE_NOUNS} - {it.split()[0] for it in BUDGETS} == set()


@pytest.mark.full
@pytest.mark.heavy
def test_commands_stay_within_their_budgets(node):
    node.do(node.backend.job("a"))
    output = subprocess.check_output([sys.executable, "-c", RUN_EACH, *BUDGETS], text=True)
    results = [json.loads(it) for it in output.splitlines()]
    assert [it[:2] for it in results] == [[line, 0] for line in BUDGETS]
    faults = []
    for line, _, modules in results:
        count_max, avoided = BUDGETS[line]
        faults += [f"{line!r} imports {it}" for it in sorted((SERVER | avoided) & {*modules})]
        if (count := sum(it.startswith("croncord") for it in modules)) > count_max:
            faults.append(f"{line!r} imports {count} of our modules, more than {count_max}")
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("name", [name for name, noun in NOUNS.items() if noun.extensions])
def test_each_extension_names_exactly_its_subcommands(name):
    def verbs(*extensions):
        return {*verbs_of(verbs_of(noun_parser(NOUNS[name]._replace(extensions=extensions)))[name])}

    for extension in NOUNS[name].extensions:
        assert verbs(extension) - verbs() == {*extension.verbs}, extension.module
