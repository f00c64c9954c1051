"""The README and the manual: what they name exists, and what exists is named."""

import re
import textwrap
import tomllib

import pytest

from croncord.cli.jobs.files import read_jobs
from croncord.config.settings import Settings
from tests import ROOT

README = (ROOT / "README.md").read_text()


def toml_blocks(text):
    blocks = re.findall(r"^ *```toml\n(.*?)^ *```$", text, re.DOTALL | re.MULTILINE)
    return [textwrap.dedent(block) for block in blocks]


JOB_FILES = [
    pytest.param(block, id=f"{page.name}-{number}")
    for page in sorted((ROOT / "docs").rglob("*.md"))
    for number, block in enumerate(toml_blocks(page.read_text()), 1)
    if "jobs" in tomllib.loads(block)
]


def test_every_setting_that_is_shown_exists():
    shown = set()
    for page in (ROOT / "docs").rglob("*.md"):
        for block in toml_blocks(page.read_text()):
            if "jobs" not in (keys := tomllib.loads(block)):
                shown.update(keys)
    assert shown >= {"http", "tls_key", "oidc_group"}
    assert shown - set(Settings.__struct_fields__) == set()


@pytest.mark.parametrize("shown", JOB_FILES)
def test_every_job_file_in_the_manual_is_valid(shown, tmp_path):
    (tmp_path / "jobs.toml").write_text(shown)
    names = [spec.name for spec in read_jobs(tmp_path).jobs]
    assert names == [job["name"] for job in tomllib.loads(shown)["jobs"]]


@pytest.mark.parametrize("page", ["README.md", "CONTRIBUTING.md"])
def test_every_make_target_that_is_named_exists(page):
    named = re.findall(r"(?:^|`)make ([\w-]+)", (ROOT / page).read_text(), re.MULTILINE)
    makefile = (ROOT / "Makefile").read_text()
    assert {"demo", "test"} <= set(named)
    assert [target for target in named if f"\n{target}:" not in makefile] == []


def test_ci_runs_the_readme_s_own_test_command():
    steps = (ROOT / ".ci" / "run").read_text()
    assert "\nmake test " in steps
    assert "\nmake gate-integration " in steps
    assert README.index("make demo") < README.index("make test") < 900
