"""The frozen state machine is the source of 0.7.0, and needs nothing else of it."""

import ast
import subprocess
import sys
import zipfile

import pytest

from croncord.upgrades.old_log import ARCHIVE
from tests import ROOT
from tests.support.releases import release_at

pytestmark = pytest.mark.heavy


def test_the_script_rebuilds_the_archive_byte_for_byte(tmp_path):
    assert release_at(7).source.exists(), "skips in a shallow clone"
    script = ROOT / "deploy/upgrades/build_archive.py"
    subprocess.run([sys.executable, script, tmp_path / "built.zip"], check=True)
    assert (tmp_path / "built.zip").read_bytes() == ARCHIVE.read_bytes()


def test_the_archive_has_every_module_that_it_imports():
    with zipfile.ZipFile(ARCHIVE) as archive:
        trees = {name: ast.parse(archive.read(name)) for name in archive.namelist()}
    modules = {it.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for it in trees}
    imported = set()
    for node in (node for tree in trees.values() for node in ast.walk(tree)):
        if isinstance(node, ast.ImportFrom):
            imported.add(node.module)
        elif isinstance(node, ast.Import):
            imported.update(it.name for it in node.names)
    outside = {it.partition(".")[0] for it in imported - modules} - sys.stdlib_module_names
    libraries = outside - {"typing_extensions", "compression", "backports"}  # types, and zstd
    assert libraries == {"msgspec", "sortedcontainers", "croniter", "oncalendar", "dateutil"}
