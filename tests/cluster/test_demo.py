"""`croncord demo` starts healthy from its generated history, and what it suggests works."""

import json
import os
import re
import signal
import subprocess
import sys
import urllib.request
from itertools import takewhile
from pathlib import Path

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, wait_for

pytestmark = pytest.mark.cluster


class Demo:
    def __init__(self, banner: str) -> None:
        self.banner = banner
        self.url, self.token = re.search(
            r"CRONCORD_URL=(\S+) CRONCORD_TOKEN=(\S+)", banner
        ).groups()

    def text(self, path, method="GET"):
        request = urllib.request.Request(  # noqa: S310
            f"{self.url}/api/v1/{path}",
            data=b"{}" if method == "POST" else None,
            headers={"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"},
        )
        with urllib.request.urlopen(request, timeout=HANG_SECONDS) as answer:  # noqa: S310
            return answer.read().decode()

    def get(self, path):
        return json.loads(self.text(path))

    def post(self, path):
        return json.loads(self.text(path, "POST"))

    def runs(self, query):
        return self.get(f"runs?{query}")["items"]

    def wait_for_success(self, path):
        wait_for(lambda: self.get(path)["state"] == "succeeded", what=path)

    def cli(self, *arguments):
        command = [sys.executable, "-m", "croncord", *arguments]
        environment = {**os.environ, "CRONCORD_URL": self.url, "CRONCORD_TOKEN": self.token}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module", params=[1, pytest.param(5, marks=pytest.mark.slow)])
def demo(request):
    command = [sys.executable, "-m", "croncord", "demo", "--nodes", str(request.param)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            banner = "".join(takewhile(lambda line: "Press Ctrl-C" not in line, process.stdout))
            yield Demo(banner)
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()
    assert process.returncode == 0
    assert not Path(re.search(r"\S+croncord-demo-\S+", banner)[0]).exists()


def test_it_says_that_the_past_is_generated(demo):
    assert "generated sample data" in demo.banner


def test_the_audit_log_is_intact_and_no_check_fails(demo):
    assert demo.cli("audit", "verify").returncode == 0
    checks = demo.cli("doctor").stdout
    assert re.search(r"(?m)^ok +quorum", checks)
    assert not re.search(r"(?m)^fail", checks)


def test_alerts_go_to_a_channel_that_works(demo):
    assert "Notified on-call" in demo.cli("problem", "list").stdout
    assert demo.cli("notification", "test", "on-call").returncode == 0


def test_past_runs_have_logs_and_artifacts(demo):
    (oldest, *_) = reversed(demo.runs("job=refund-order&state=succeeded"))
    receipt = "Refunded order 9714 (late)\n"
    assert demo.text(f"runs/{oldest['id']}/log") == receipt
    assert demo.text(f"runs/{oldest['id']}/files/receipt.txt") == receipt


def test_jobs_run_as_the_user_of_the_demo_and_its_samples_can_be_adopted(demo):
    assert demo.cli("job", "create", "uid", "--command", "id -u").returncode == 0
    assert demo.cli("job", "run", "uid", "--follow").stdout == f"{os.geteuid()}\n"
    assert "ready" in demo.cli("discover", "adopt", "--node", "n1", "--dry-run").stdout


def test_the_import_is_running(demo):
    wait_for(lambda: demo.runs("job=slow-import&state=running"))


def test_the_workflow_can_be_repaired(demo):
    (failed, *_) = wait_for(lambda: demo.runs("job=extract-stock&state=failed"))
    assert 'column "quantitiy" does not exist' in demo.text(f"runs/{failed['id']}/log")
    wait_for(lambda: demo.get(f"flows/{failed['flow']}")["state"] == "failed")
    demo.post("jobs/extract-stock/versions/1/restore")
    demo.post(f"runs/{failed['id']}/continue")
    demo.wait_for_success(f"flows/{failed['flow']}")
    reports = demo.runs("job=publish-report&state=succeeded")
    (report,) = (it for it in reports if it["flow"] == failed["flow"])
    lines = demo.text(f"runs/{report['id']}/log").splitlines()
    assert [line.count(",") for line in lines] == [2] * 4


def test_a_rerun_after_the_outage_succeeds(demo):
    (failed,) = demo.runs("job=crm-deals&state=failed")
    rerun = demo.post(f"runs/{failed['id']}/rerun")
    demo.wait_for_success(f"runs/{rerun['id']}")


def test_the_refund_can_be_approved(demo):
    (refund,) = demo.runs("job=refund-order&state=pending")
    demo.post(f"runs/{refund['id']}/approve")
    demo.wait_for_success(f"runs/{refund['id']}")
    receipt = demo.text(f"runs/{refund['id']}/files/receipt.txt")
    assert receipt == "Refunded order 10482 (damaged)\n"
