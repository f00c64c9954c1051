"""Which scripts get a warning, and what the checks cost."""

import pytest

from croncord.node.process.syntax_check import check_syntax
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.operations.jobs import JobFields, JobQuery, JobsQuery
from croncord.protocol.script_syntax import SyntaxResult
from croncord.service import script_checker
from croncord.service.script_checker import NOT_CHECKED, Script, ScriptChecker
from tests.support.backend.services import ADMIN

REPORT = "import sys\n\nprint('rows', len(sys.argv))\n"
PYTHON = "#!/usr/bin/env python3\n"
TEMPLATE = "#!/bin/bash\nset -euo pipefail\n\n"


async def findings(text, *, in_container=False):
    [verdict] = await ScriptChecker(check_syntax).verdicts("", [Script(text, in_container)])
    assert verdict.syntax != "failed"
    return verdict.findings


@pytest.mark.parametrize(
    ("script", "line", "words"),
    [
        ("if true; then\n", 1, "syntax error"),
        (PYTHON + "print(1\n", 2, "never closed"),
        (REPORT, 1, "looks like Python, but /bin/bash runs"),
        ("# Daily report\nimport report\n", 2, "`#!/usr/bin/env python3`"),
        ('"""Daily report.\n\nIt\'s short.\n"""\n' + REPORT, 1, "looks like Python"),
        ("ROWS = 3\nprint(ROWS)\n", 2, "looks like Python"),
        (TEMPLATE + REPORT, 4, "looks like Python"),
        ("const fs = require('fs');\n", 1, "looks like JavaScript"),
        ("use strict;\n", 1, "looks like Perl"),
        ("<?php\necho 1;\n", 1, "looks like PHP"),
        (TEMPLATE + PYTHON + REPORT, 4, "second shebang"),
        ("#!/bin/sh\n#!/bin/bash\na=(1 2)\n", 2, "To use /bin/bash, remove the lines above"),
        ("\n" + PYTHON + REPORT, 2, "not at the very start"),
        (" " + PYTHON + REPORT, 1, "not at the very start"),
        ("# It's the report\n" + PYTHON + REPORT, 2, "not at the very start"),
        ("python3 - <<EOF\n" + REPORT + "EOF\nfi\n", 6, "unexpected token `fi'"),
    ],
)
async def test_script_that_cannot_work_gets_one_finding_that_names_the_cause(script, line, words):
    [found] = await findings(script)
    assert found[0] == line
    assert words in found[1]


@pytest.mark.parametrize(
    "script",
    [
        "pg_dump shop > /srv/shop.sql",
        "cd /srv\nfor it in *; do echo $it; done\n",
        "import screen.png\n",
        "print() { echo $1; }\nprint done\n",
        "if true; then\r\n  echo\r\nfi\r\n",
        "#!/bin/sh\r\nif true; then\r\n  echo\nfi\n",
        "shopt -s extglob\nrm -- !(keep)\n",
        ". ./options.sh\nrm -- !(keep)\n",
        TEMPLATE + "#!/bin/bash\necho\n",
        TEMPLATE + "cat > report <<'EOF'\n" + PYTHON + REPORT + "EOF\n",
        "echo '\n" + PYTHON + "import os\n' > report\n",
        "#!/bin/sh\n'''exec' python3 \"$0\" \"$@\"\n' '''\n" + REPORT,
        '""":"\nexec python3 "$0"\n":"""\n' + REPORT,
        '#!/bin/sh\nexec perl -x "$0"\n#!/usr/bin/perl\nprint("a");\n',
        '//usr/bin/env go run "$0"; exit\npackage main\nfunc main() {}\n',
        'sed 1,2d "$0" | tar x\nexit 0\n)( \' data\n',
        "#!/usr/bin/perl\nprint(1);\n",
        "#!/usr/bin/python2\nprint 1\n",
        "#!/usr/bin/python3.99\nfuture syntax\n",
        PYTHON + "type Rows = list[int]\n",
        PYTHON + "def first[T](rows: list[T]) -> T: ...\n",
        PYTHON + 'print(f"{row["id"]}")\n',
        PYTHON + 'print(f"{"\\n".join(rows)}")\n',
        PYTHON + 'print(f"{1 +\n2}")\n',
        PYTHON + 'query = t"select {name}"\n',
        PYTHON + "try: pass\nexcept OSError, KeyError: pass\n",
    ],
)
async def test_valid_script_gets_no_finding(script):
    assert await findings(script) == ()


async def test_container_script_is_checked_only_for_what_no_image_accepts():
    assert await findings("a=(1 2)\n", in_container=True) == ()
    assert await findings("#!/usr/bin/python\nprint 1\n", in_container=True) == ()
    assert await findings("", in_container=True) == ()
    assert await findings("if true; then\n", in_container=True)


class CountedChecks:
    def __init__(self, backend, status="checked"):
        self.batches = []
        self.status = status
        backend.check_syntax = self

    async def __call__(self, scripts, _language):
        self.batches.append(len(scripts))
        return [SyntaxResult(self.status)] * len(scripts)


async def planned_warnings(backend, scripts):
    jobs = tuple({"name": f"j{n}", "script": it} for n, it in enumerate(scripts))
    plan = await backend.services.plans.plan(ADMIN, PlanRequest(body=DesiredJobs(jobs=jobs)))
    assert plan.can_apply
    return [[it for it in item.warnings if it.startswith("Script")] for item in plan.items]


async def test_plan_checks_each_script_once_and_python_scripts_together(backend):
    checks = CountedChecks(backend)
    scripts = ["true"] * 10 + [f"{PYTHON}print({n})" for n in range(10)]
    for _ in range(2):
        assert not any(await planned_warnings(backend, scripts))
        assert sorted(checks.batches) == [1, 10]


async def test_listing_jobs_checks_nothing(backend, page_client):
    checks = CountedChecks(backend)
    await backend.job()
    await backend.services.jobs.list(ADMIN, JobsQuery(scripts=True))
    await page_client.sign_in()
    await page_client.text("/jobs")
    assert checks.batches == []


async def test_script_that_the_time_did_not_allow_to_check_is_named(backend, monkeypatch):
    CountedChecks(backend)
    await planned_warnings(backend, ["true"])
    with monkeypatch.context() as patch:
        patch.setattr(script_checker, "REQUEST_SECONDS", 0)
        assert await planned_warnings(backend, ["true", "false"]) == [[], [NOT_CHECKED]]
    assert await planned_warnings(backend, ["true", "false"]) == [[], []]


@pytest.mark.parametrize(("retry_seconds", "repeats"), [(3600, False), (0, True)])
async def test_failed_check_is_named_and_repeated_later(
    backend, monkeypatch, retry_seconds, repeats
):
    monkeypatch.setattr(script_checker, "RETRY_SECONDS", retry_seconds)
    checks = CountedChecks(backend, "failed")
    await backend.job()
    for _ in range(2):
        found = await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="backup"))
        assert NOT_CHECKED in found.warnings
    assert (len(checks.batches) > 1) == repeats


@pytest.mark.parametrize(("script", "is_checked"), [("fi", True), ("#!/usr/bin/perl\nfi", False)])
async def test_editor_says_whether_it_checked_the_syntax(backend, script, is_checked):
    backend.check_syntax = check_syntax
    body = {"name": "a", "script": script}
    report = await backend.services.jobs.checks.validate(ADMIN, JobFields(body=body))
    assert (report.script.syntax_checked, len(report.script.findings)) == (is_checked, is_checked)
    assert "syntax" not in str(report.warnings)
