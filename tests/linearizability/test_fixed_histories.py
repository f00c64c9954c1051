"""The checker accepts what the manual allows, and nothing else."""

import pytest
from msgspec.structs import replace

from tests.linearizability.history import (
    Inconclusive,
    Job,
    NotLinearizable,
    Request,
    check_coverage,
    check_linearizable,
)

pytestmark = pytest.mark.slow

OLD, NEW = Job(1, "a"), Job(2, "b")
CREATE = Request("create", 0, "description", "a", result=OLD)
WRITE = Request("patch", 1, "description", "b", result=NEW)
RIVAL = Request("patch", 1, "description", "c", result=Job(2, "c"))
UNKNOWN = replace(WRITE, outcome="unknown", result=Job())
DELETE = Request("delete", 1)
MANY_UNKNOWN = [replace(UNKNOWN, value=str(it)) for it in range(100)]


def read(result, outcome="ok"):
    return Request("read", result=result, outcome=outcome)


def history_of(steps):
    """Run the steps one after another on a new job. The requests in a tuple are concurrent."""
    return [
        replace(request, client=client, start=2 * index + 1, end=2 * index + 2)
        for index, step in enumerate([CREATE, *steps])
        for client, request in enumerate(step if isinstance(step, tuple) else [step])
    ]


ALLOWED = {
    "reads during a write": [(WRITE, read(NEW), read(OLD)), read(NEW)],
    "one winner": [(replace(RIVAL, outcome="precondition_failed"), WRITE)],
    "unknown write never applies": [UNKNOWN, read(OLD), RIVAL],
    "unknown write applies late": [UNKNOWN, read(OLD), read(NEW)],
    "marked stale read": [WRITE, read(OLD, "stale"), read(Job(), "stale")],
    "deleted and created again": [DELETE, replace(WRITE, outcome="not_found"), CREATE],
}
FORBIDDEN = {
    "lost write": [WRITE, read(OLD)],
    "lost write among unknown ones": [*MANY_UNKNOWN, WRITE, read(OLD)],
    "lost deletion": [DELETE, read(OLD)],
    "patch reverts another field": [
        WRITE,
        Request("patch", 2, "owner", "x", result=Job(3, "a", "x")),
    ],
    "two winners": [(WRITE, RIVAL)],
    "created twice": [CREATE],
    "false 412": [replace(WRITE, outcome="precondition_failed")],
    "false 404": [replace(WRITE, outcome="not_found")],
    "write applies after 503": [replace(WRITE, outcome="unavailable"), read(NEW)],
    "unknown write is undone": [UNKNOWN, read(NEW), read(OLD)],
    "unknown write applies before its start": [read(NEW), UNKNOWN],
    "stale read of an uncommitted write": [UNKNOWN, read(NEW, "stale"), RIVAL],
    "stale read of a future write": [read(NEW, "stale"), WRITE, read(NEW, "stale")],
}


@pytest.mark.parametrize("name", ALLOWED)
def test_allowed_history_passes(checker, tmp_path, name):
    check_linearizable(checker, history_of(ALLOWED[name]), tmp_path)


@pytest.mark.parametrize("name", FORBIDDEN)
def test_forbidden_history_fails_with_a_timeline(checker, tmp_path, name):
    with pytest.raises(NotLinearizable):
        check_linearizable(checker, history_of(FORBIDDEN[name]), tmp_path)
    assert (tmp_path / "job.html").exists()


def test_checker_timeout_fails(checker, tmp_path):
    too_many_orders = history_of([(read(OLD),) * 60, read(NEW)])
    with pytest.raises(Inconclusive):
        check_linearizable(checker, too_many_orders, tmp_path, "-timeout=10ms")


def test_history_without_successful_writes_fails():
    with pytest.raises(Inconclusive, match=r"\('patch', 'ok'\): 100"):
        check_coverage(history_of(MANY_UNKNOWN))
