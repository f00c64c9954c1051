"""The API against its own document: requests made from it and against it, to a real node.

Whatever is sent, the answer is one that the document names, of the shape it gives, and never a
server error. Streams are left out: they do not end. A generated channel, calendar, source or heartbeat may name any
address in the world, so all of it happens in a network that leads nowhere.
"""

import os
import re
import subprocess
import sys

import pytest

from tests.support.nodes.fleet import Fleet
from tests.support.system.loopback_only import loopback_only

pytestmark = [pytest.mark.hostile, pytest.mark.full]

EXAMPLES = os.environ.get("CRONCORD_HOSTILE_EXAMPLES", "15")
SEED = os.environ.get("CRONCORD_HOSTILE_SEED", "1")
CHECKS = (
    "not_a_server_error,status_code_conformance,content_type_conformance,"
    "response_schema_conformance,unsupported_method"
)
BRIEFLY = """[parameters]
"query.wait" = 1
"""
"""Nobody waits an hour for a run that never starts."""


def test_every_answer_is_one_of_the_document(tmp_path):
    with loopback_only() as is_alone, Fleet(tmp_path, 1) as fleet:
        left_out = (
            "/events$|/log$" if is_alone else "/events$|/log$|/notifications|/calendars|/sources"
        )
        node = fleet.nodes[0]
        node.call("PUT", "/api/v1/jobs/0", {"script": "true\n"})
        # This token is no part of the agreed state: nothing that is sent can revoke it.
        token = (node.data_dir / "admin.token").read_text().strip()
        (tmp_path / "schemathesis.toml").write_text(BRIEFLY)
        program = os.path.join(os.path.dirname(sys.executable), "schemathesis")  # noqa: PTH118, PTH120
        command = [program, "run", f"{node.url}/api/v1/openapi.json", "--no-color"]
        command += ["--header", f"Authorization: Bearer {token}", "--checks", CHECKS]
        command += ["--max-examples", EXAMPLES, "--exclude-path-regex", left_out, "--seed", SEED]
        command += ["--request-timeout", "60", "--suppress-health-check", "too_slow"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        first_error = node.log.read_text().partition("Traceback")[2][:3000]
        assert done.returncode == 0, done.stdout[-6000:] + first_error
        tested = re.search(r"Tested: (\d+)", done.stdout)
        assert tested, done.stdout[-2000:]
        assert int(tested[1]) > 50
        assert node.call("GET", "/readyz").status == 200
        assert "Traceback" not in node.log.read_text()
