"""The state digest: struct layouts, the change of the feature level, and the check at startup."""

import subprocess
import sys

import msgspec
import pytest

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.model import Value
from croncord.raft.applier import DIGEST_EVERY, Applier, Unappliable
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.commands import encode_command
from croncord.state.envelope import wrap
from croncord.state.state import ClusterState
from croncord.state.tables.digest_check import check_digest_encoding
from tests.recording.scene import NOON
from tests.support.backend.peer_server import free_port

FIFTEEN = "abcdefghijklmno"


def digest_with(table, fields, **values):
    kind = msgspec.defstruct("Entry", [(name, int, 0) for name in fields], bases=(Value,))
    state = ClusterState()
    state.tables()[table]["key"] = (kind(**values),)
    return state.digest()


@pytest.mark.parametrize("table", ["views", "recent"], ids=["plain", "packed"])
@pytest.mark.parametrize("fields", [FIFTEEN + "p", FIFTEEN[::-1]], ids=["16 fields", "reordered"])
def test_digest_ignores_the_struct_layout(table, fields):
    original = digest_with(table, FIFTEEN, a=1, b=2)
    assert digest_with(table, fields, a=1, b=2) == original
    assert digest_with(table, fields, a=2, b=1) != original


@pytest.mark.parametrize(("level", "value"), [(OLDEST_LEVEL, "same"), (LEVEL, "other")])
def test_node_stops_if_it_differs_at_the_entry_that_raises_the_level(level, value):
    def applied(level, value):
        applier = Applier()
        applier.state.level = OLDEST_LEVEL
        applier.state.keys["key"] = value
        command = RaiseLevel(at=NOON, term=1, level=level)
        applier.apply(DIGEST_EVERY, wrap(bytes(16), encode_command(command)))
        return applier

    expected = applied(LEVEL, "same").last_digest
    applied(LEVEL, "same").check_digest(*expected)
    with pytest.raises(Unappliable, match="differs"):
        applied(level, value).check_digest(*expected)


def test_installed_msgspec_gives_the_expected_digests():
    check_digest_encoding()


def test_node_with_an_incompatible_msgspec_exits_before_it_writes_data(tmp_path):
    program = (
        "import msgspec, runpy; from croncord.state.tables import digest;"
        "digest.SORTED = msgspec.msgpack.Encoder();"
        "runpy.run_module('croncord', run_name='__main__')"
    )
    command = [sys.executable, "-c", program, "serve", "--data-dir", tmp_path / "data"]
    command += ["--http", f"127.0.0.1:{free_port()}", "--raft", f"127.0.0.1:{free_port()}"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert ended.returncode != 0
    assert "pip install msgspec==" in ended.stderr
    assert not (tmp_path / "data").exists()
