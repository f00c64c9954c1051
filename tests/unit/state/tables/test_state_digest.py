"""The state digest: struct layouts, the change of the feature level, and the check at startup."""

import subprocess
import sys

import msgspec
import pytest

from croncord.domain.feature_level import Rule
from croncord.domain.model import Value
from croncord.raft.applier import DIGEST_EVERY, Applier, Unappliable
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.commands import encode_command
from croncord.state.envelope import wrap
from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState
from croncord.state.tables.digest import Digest
from croncord.state.tables.digest_check import check_digest_encoding
from tests.recording.replay import read_journals
from tests.recording.scene import NOON
from tests.support.backend.peer_server import free_port
from tests.support.releases import releases

NEW = Rule.SORTED_DIGEST.level
OLD = NEW - 1
FIFTEEN = "abcdefghijklmno"


def digest_with(level, table, fields, **values):
    kind = msgspec.defstruct("Entry", [(name, int, 0) for name in fields], bases=(Value,))
    state = ClusterState()
    state.level = level
    state.tables()[table]["key"] = (kind(**values),)
    return state.digest()


@pytest.mark.parametrize("table", ["views", "recent"], ids=["plain", "packed"])
@pytest.mark.parametrize("fields", [FIFTEEN + "p", FIFTEEN[::-1]], ids=["16 fields", "reordered"])
def test_digest_ignores_the_struct_layout_only_at_the_new_level(table, fields):
    for level, is_equal in ((OLD, False), (NEW, True)):
        original = digest_with(level, table, FIFTEEN, a=1, b=2)
        assert (digest_with(level, table, fields, a=1, b=2) == original) == is_equal
        assert digest_with(level, table, fields, a=2, b=1) != original


@pytest.mark.full
@pytest.mark.heavy
def test_raising_the_level_hashes_nothing_and_gives_the_digest_of_a_restored_snapshot(monkeypatch):
    release = next(it for it in releases() if it.level == OLD)
    filled = set()
    for name, steps in read_journals(release.data / "scenes.xz").items():
        state, _ = decode_image([steps[-1].state])
        with monkeypatch.context() as patch:
            patch.delattr(Digest, "put")
            state.level = NEW
        restored, _ = decode_image(encode_image(copy_state(state), []))
        assert restored.digest() == state.digest(), name
        filled |= {name for name, table in state.tables().items() if table}
    assert filled >= {"jobs", "open_runs", "versions", "recent", "results"}


@pytest.mark.parametrize(("level", "value"), [(OLD, "same"), (NEW, "other")])
def test_node_stops_if_it_differs_at_the_entry_that_raises_the_level(level, value):
    def applied(level, value):
        applier = Applier()
        applier.state.keys["key"] = value
        command = RaiseLevel(at=NOON, term=1, level=level)
        applier.apply(DIGEST_EVERY, wrap(bytes(16), encode_command(command)))
        return applier

    expected = applied(NEW, "same").last_digest
    applied(NEW, "same").check_digest(*expected)
    with pytest.raises(Unappliable, match="differs"):
        applied(level, value).check_digest(*expected)


def test_installed_msgspec_gives_the_expected_digests():
    check_digest_encoding()


@pytest.mark.parametrize("encoder", ["SORTED", "UNSORTED"])
def test_node_with_an_incompatible_msgspec_exits_before_it_writes_data(encoder, tmp_path):
    program = (
        "import msgspec, runpy; from croncord.state.tables import digest;"
        f"digest.{encoder} = msgspec.msgpack.Encoder();"
        "runpy.run_module('croncord', run_name='__main__')"
    )
    command = [sys.executable, "-c", program, "serve", "--data-dir", tmp_path / "data"]
    command += ["--http", f"127.0.0.1:{free_port()}", "--raft", f"127.0.0.1:{free_port()}"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert ended.returncode != 0
    assert "pip install msgspec==" in ended.stderr
    assert not (tmp_path / "data").exists()
