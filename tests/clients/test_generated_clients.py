"""The generators that docs/reference/api.md names, with the OpenAPI document of a real node."""

import json
import os

import pytest

from tests.clients.programs import add_source, run

pytestmark = pytest.mark.cluster


@pytest.fixture
def document(node, tmp_path):
    path = tmp_path / "openapi.json"
    path.write_text(json.dumps(node.get("/api/v1/openapi.json")))
    return path


def test_python_client(tools, node, document, tmp_path):
    programs = tools / "python" / "bin"
    generate = [programs / "openapi-python-client", "generate", "--path", document]
    # The generator looks for ruff, with which it checks its output.
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    run(node, *generate, "--fail-on-warning", cwd=tmp_path, PATH=path)
    project = tmp_path / "cron-cord-client"
    add_source("generated_client.py", project)
    run(node, programs / "python", "generated_client.py", document, cwd=project)


def test_typescript_client(node, document, npm_project):
    programs = npm_project / "node_modules" / ".bin"
    options = ["--default-non-nullable", "false", "--output", "api.d.ts"]
    run(node, programs / "openapi-typescript", document, *options, cwd=npm_project)
    lines = (npm_project / "api.d.ts").read_text().splitlines()
    # No value with a field has this type. The unindented ones are unused parts of the document.
    assert [it for it in lines if "Record<string, never>" in it and it.startswith(" ")] == []
    add_source("generated_client.ts", npm_project)
    options = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext"]
    run(node, programs / "tsc", *options, "generated_client.ts", cwd=npm_project)
    run(node, "node", "generated_client.js", cwd=npm_project)
