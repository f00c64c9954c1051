"""Run the latest release's tests of the CLI, the HTTP API and the Python client against this checkout.

    python -m tests.previous_release SUITE [pytest options]

The release's TOML file in this folder lists the suites' files, and each accepted difference. A difference
replaces one expectation in the old test, so the rest of that test still runs.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Literal

import msgspec

from croncord.domain.feature_level import LEVEL
from tests import ROOT
from tests.support.releases import Release, releases

HERE = Path(__file__).parent
SUITES = ("in-process", "nodes", "old-clients")


class Difference(msgspec.Struct, forbid_unknown_fields=True):
    kind: Literal["wording", "correction", "intended", "test"]
    """A break has no kind, because it must be fixed. With `test`, users see no difference."""
    reason: str
    file: str
    old: str
    new: str


class Plan(msgspec.Struct, forbid_unknown_fields=True):
    with_clients: str
    others: str
    """Both name files in tests/cluster."""
    ignore: list[str]
    renamed: dict[str, str] = {}
    """Replacements in all tests, for internal attributes and arguments that have a new name."""
    difference: list[Difference] = []

    def paths(self, suite: str) -> list[str]:
        if suite == "in-process":
            return ["tests/unit"]
        names = self.with_clients.split()
        if suite == "nodes":
            names += self.others.split()
        return [f"tests/cluster/test_{it}.py" for it in names]


def plan_of(release: Release) -> Plan:
    return msgspec.toml.decode((HERE / f"{release.name}.toml").read_bytes(), type=Plan)


def edited_tests(tree: Path, plan: Plan) -> dict[Path, str]:
    texts = {}
    for it in plan.difference:
        path = tree / "tests" / it.file
        text = texts.get(path) or path.read_text()
        if (count := text.count(it.old)) != 1:
            sys.exit(f"{it.file} must contain {it.old!r} once, but has it {count} times.")
        texts[path] = text.replace(it.old, it.new)
    return texts


def use_new_names(tree: Path, plan: Plan) -> None:
    for path in (tree / "tests").rglob("*.py"):
        text = path.read_text()
        for old, new in plan.renamed.items():
            text = text.replace(old, new)
        path.write_text(text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("suite", choices=SUITES)
    arguments, options = parser.parse_known_args()
    suite, release = arguments.suite, next(it for it in releases() if it.level == 6)
    plan, has_old_clients = plan_of(release), suite == "old-clients"
    with tempfile.TemporaryDirectory(prefix="croncord-previous-") as place:
        tree = Path(place)
        tree.chmod(0o755)  # some tests run nodes as other users
        subprocess.run(["git", "clone", "-q", "--shared", "--no-checkout", ROOT, tree], check=True)
        subprocess.run(["git", "checkout", "-q", release.commit], cwd=tree, check=True)
        for path, text in edited_tests(tree, plan).items():
            path.write_text(text)
        if not has_old_clients:
            use_new_names(tree, plan)
            for folder in ("croncord", "tests/support"):  # the test doubles depend on internals
                shutil.rmtree(tree / folder)
                shutil.copytree(ROOT / folder, tree / folder)
        shutil.copy(HERE / "plugin.py", tree / "tests/cluster/test_checkout.py")
        variables = {
            "PYTHONPATH": place,
            "CRONCORD_TEST_NODE_SOURCE": str(ROOT) if has_old_clients else "",
            "CRONCORD_TEST_LEVELS": f"{LEVEL} {release.level if has_old_clients else LEVEL}",
        }
        command = [sys.executable, "-m", "pytest", "-m", "not slow", *options]
        command += ["-p", "tests.cluster.test_checkout"]
        command += [f"--ignore=tests/{it}" for it in plan.ignore]
        command += ["tests/cluster/test_checkout.py", *plan.paths(suite)]
        return subprocess.call(command, cwd=tree, env=os.environ | variables)


if __name__ == "__main__":
    sys.exit(main())
