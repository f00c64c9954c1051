"""Histories of API requests, and their check with Porcupine."""

import subprocess
from collections import Counter
from pathlib import Path
from typing import Literal

import msgspec

Kind = Literal["read", "create", "patch", "delete"]
Outcome = Literal["ok", "stale", "not_found", "precondition_failed", "unavailable", "unknown"]
"""An `unavailable` request has no effect. An `unknown` write takes effect after its start, or never."""

MINIMUM = {
    ("read", "ok"): 100,
    ("read", "stale"): 10,
    ("create", "ok"): 10,
    ("patch", "ok"): 100,
    ("patch", "precondition_failed"): 10,
    ("delete", "ok"): 5,
}


class Job(msgspec.Struct, frozen=True):
    version: int = 0
    """0 if the job does not exist."""
    description: str = ""
    owner: str = ""


class Request(msgspec.Struct):
    kind: Kind
    version: int = 0
    """The version that a write requires."""
    field: str = ""
    value: str = ""
    outcome: Outcome = "ok"
    result: Job = Job()
    job: str = "job"
    client: int = 0
    node: str = ""
    start: int = 0
    end: int = 0


class NotLinearizable(AssertionError):
    pass


class Inconclusive(AssertionError):
    pass


def check_linearizable(checker: Path, history: list[Request], directory: Path, *options) -> None:
    path = directory / "history.json"
    path.write_bytes(msgspec.json.encode(history))
    results = msgspec.json.decode(subprocess.check_output([checker, *options, path]))
    if pages := [f"{directory}/{job}.html" for job, it in results.items() if it == "Illegal"]:
        raise NotLinearizable(f"no order of the requests explains the responses; open {pages}")
    if set(results.values()) != {"Ok"}:
        raise Inconclusive(f"the checker timed out, or {path} is empty: {results}")


def count_outcomes(history: list[Request]) -> Counter:
    return Counter((it.kind, it.outcome) for it in history)


def check_coverage(history: list[Request]) -> None:
    """Reject a history that says too little: a cluster that refuses everything is linearizable."""
    if missing := Counter(MINIMUM) - count_outcomes(history):
        raise Inconclusive(f"the history needs more requests: {dict(missing)}")
