"""The `curl` commands of the manual fail unless their request reached its target."""

import re
import shlex

import pytest

from tests.support.manual import DOCS, blocks, code_in
from tests.support.servers.url_target import run_script, url_target


def url_recipe(url):
    [create] = blocks("jobs/recipes.md", "Call a URL")
    return shlex.split(create)[-1].replace("https://example.com/refresh", url)


@pytest.mark.parametrize(
    ("path", "status", "exit_code"),
    [("/", 200, 0), ("/", 500, 22), ("/moved/301", 200, 47), ("/moved/307", 200, 47)],
)
def test_the_url_recipe_succeeds_only_if_the_url_does(tmp_path, path, status, exit_code):
    with url_target() as target:
        target.status = status
        assert run_script(url_recipe(target.url + path), tmp_path).returncode == exit_code
    assert [it.path for it in target.requests] == [path]


def test_every_command_that_fails_on_an_error_status_also_fails_on_a_redirect():
    code = "\n".join(block for page in DOCS.rglob("*.md") for block in code_in(page.read_text()))
    commands = re.findall(r"\bcurl (?:-f|.*--fail).*", code)
    assert commands
    assert [it for it in commands if not re.match(r"curl -\w*L --max-redirs 0 ", it)] == []
