"""Scripts are read by their interpreter, never run."""

import os

import pytest

from croncord.clock.identity import NOBODY
from croncord.node.process import syntax_check
from croncord.node.process.syntax_check import check_syntax
from croncord.protocol.script_syntax import SyntaxResult
from tests.support.waiting import HANG_SECONDS


@pytest.fixture(autouse=True)
def no_check_times_out(monkeypatch):
    monkeypatch.setattr(syntax_check, "CHECK_SECONDS", HANG_SECONDS)


@pytest.mark.parametrize(
    ("script", "language", "line", "words"),
    [
        ("echo a\nif true; then\necho\n", "bash", 4, "unexpected end of file"),
        ("rm !(keep)\n", "bash", 1, "unexpected token"),
        ("if true; then\nexit 1\nfi\ndone\n", "bash", 4, "unexpected token"),
        ("exec 2>&1\ndone\n", "bash", 2, "unexpected token"),
        ("done\nexit 0\n", "bash", 1, "unexpected token"),
        ("echo 'a\n", "sh", 2, "nterminated quoted string"),
        ("x = 1\ny = (\n", "python", 2, "never closed"),
        ("x = 1\nprint(f'{x}'\n", "python", 2, "never closed"),
        ("def f():\nreturn\n", "python", 2, "indent"),
        ("return 1\n", "python", 1, "outside function"),
        pytest.param("(" * 50_000, "python", 1, "too many nested", id="nested"),
    ],
)
async def test_a_syntax_error_is_found_with_its_line(script, language, line, words):
    [(status, [error])] = await check_syntax([script], language)
    assert (status, error[0]) == ("checked", line)
    assert words in error[1]


async def test_each_script_of_a_batch_gets_its_own_result():
    results = await check_syntax(["print('é')\n", "\n(", "pass"], "python")
    assert [[line for line, _ in it.errors] for it in results] == [[], [2], []]


@pytest.mark.parametrize("language", ["bash", "python"])
async def test_a_check_that_times_out_has_not_passed(monkeypatch, language):
    monkeypatch.setattr(syntax_check, "CHECK_SECONDS", 0)
    assert await check_syntax(["(x)\n" * 100_000], language) == [SyntaxResult("failed")]


async def test_plain_commands_need_no_process(monkeypatch):
    monkeypatch.delattr(syntax_check, "run_bounded")
    script = """#!/bin/sh\n\ncd "$HOME/a b" && ./run --all 'x;y' | gzip > ${OUT}.gz 2>&1; echo\n"""
    assert await check_syntax([script], "sh") == [SyntaxResult("checked")]


@pytest.mark.parametrize("script", ["a |", "a; fi", "a >", "a && && b", 'a "$(b"', "a 'b", "do a"])
async def test_almost_plain_commands_are_checked(script):
    [result] = await check_syntax([script], "bash")
    assert result.errors


async def test_nothing_of_the_script_runs(tmp_path):
    trap = tmp_path / "trap"
    scripts = (
        (f"$(touch {trap})\n`touch {trap}`\ntrap 'touch {trap}' EXIT\n", "bash"),
        (f"set +n\ntouch {trap}\nexit\n(", "bash"),
        (f"touch {trap}; $(touch {trap})\n", "sh"),
        (f"# -*- coding: utf-8 -*-\nopen({str(trap)!r}, 'w')\n", "python"),
    )
    for script, language in scripts:
        assert await check_syntax([script], language) == [SyntaxResult("checked")]
    assert not trap.exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="switches users")
async def test_a_root_node_checks_scripts_as_nobody(monkeypatch):
    report = (
        'print(json.dumps([["checked", [[1, str(os.getresuid())]]]])); sys.exit()\nresults = []'
    )
    program = syntax_check._PYTHON_CHECK.replace("results = []", report)
    monkeypatch.setattr(syntax_check, "_PYTHON_CHECK", program)
    [result] = await check_syntax(["pass"], "python")
    assert result.errors == ((1, str((NOBODY,) * 3)),)
    shell = await syntax_check._parse(["/bin/sh", "-c", 'echo "1: $(id -u)" >&2'], "")
    assert shell.errors == ((1, str(NOBODY)),)


async def test_python_that_needs_a_module_to_compile_has_no_error():
    results = await check_syntax(['é = "\\N{EURO SIGN}"', "# coding: cp1252\npass"], "python")
    assert [it.errors for it in results] == [(), ()]
