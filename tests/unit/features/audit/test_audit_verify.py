"""`croncord audit verify`, for the cluster and for exported files."""

import json

import pytest
from msgspec.structs import replace

from tests.support.backend.services import ADMIN


@pytest.fixture
def lines(croncord):
    """An export, newest first."""
    for name in "abcd":
        croncord("token", "create", name)
    return croncord("audit", "--export", "ndjson")[1].splitlines()


@pytest.fixture
def verify_file(croncord, tmp_path):
    def verify(lines, *options):
        path = tmp_path / "audit.ndjson"
        path.write_text("\n".join(lines) + "\n")
        return croncord("audit", "verify", "--file", str(path), *options)

    return verify


def test_the_cluster_is_verified_and_an_anchor_is_checked(croncord, node):
    anchor = json.loads(croncord("audit", "verify", "--json")[1])["anchor"]
    croncord("cluster", "pause")
    status, out, _ = croncord("audit", "verify", "--anchor", anchor)
    assert status == 0
    assert out.startswith("n1: intact (entries 1 to 4)\nanchor: 4:")
    status, out, _ = croncord("audit", "verify", "--anchor", anchor, "--anchor", "2:" + "0" * 64)
    assert (status, "anchor: entry 2 does not match the anchor" in out) == (1, True)
    node.state.audit_head = replace(node.state.audit_head, sequence=5)
    status, out, _ = croncord("audit", "verify")
    assert (status, out.splitlines()[0].startswith("n1: FAILED, 1 problem")) == (1, True)


def test_an_export_is_verified_in_any_order_with_prefixes_and_repetitions(verify_file, lines):
    assert verify_file(lines)[0] == 0
    assert verify_file([f"Nov 24 n1 croncord[7]: {line}" for line in sorted(lines * 2)])[0] == 0


def test_an_altered_export_fails(verify_file, lines):
    anchor = json.loads(verify_file(lines, "--json")[1])["anchor"]
    forged = json.dumps(json.loads(lines[1]) | {"chain": None, "at": "2199-01-01T00:00:00Z"})
    for altered, kind in (
        ([line.replace("token:b", "token:x") for line in lines], "changed"),
        (lines[:2] + lines[3:], "missing"),
        ([*lines, forged], "inserted"),
        ([*lines, lines[0][:50]], "unreadable"),
        (lines[1:], "anchor"),
    ):
        status, out, _ = verify_file(altered, "--anchor", anchor, "--json")
        problems = json.loads(out)["report"]["problems"]
        assert (status, [it["kind"] for it in problems]) == (1, [kind])


def test_bad_input_is_explained(croncord, verify_file, tmp_path):
    for (status, _, err), text in (
        (verify_file(["index,at,by"]), "CSV cannot be verified"),
        (croncord("audit", "verify", "--file", str(tmp_path)), "Check the path"),
        (croncord("audit", "verify", "--anchor", "7"), "NUMBER:HASH"),
        (croncord("audit", "--by", "ada", "verify"), "--by cannot be combined"),
    ):
        assert (status, text in err) == (2, True), err


def test_no_output_has_control_characters(croncord, node):
    node.do(node.backend.services.audit_events.record(ADMIN, "view.put", "v", "\x1b[2J\x9b\u202e"))
    for options in ((), ("--json",), ("--export", "csv"), ("--export", "ndjson")):
        out = croncord("audit", "--action", "view", *options)[1]
        assert "202e" in out
        assert "".join(out.splitlines()).isprintable()
