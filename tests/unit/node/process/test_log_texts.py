"""`fail_on_text` and `warn_on_text` with real scripts."""

import pytest

pytestmark = pytest.mark.heavy

TEXTS = {"fail_on_text": ("Fatal error", "command not found"), "warn_on_text": ("vanished",)}
SECRET = "s3cr3t-of-the-run"


async def test_line_becomes_the_error_although_the_script_exits_with_0(bench):
    _, end = await bench.run("no-such-dump db || echo 'ERROR: a later line'", **TEXTS)
    assert (end.exit_code, end.has_failure_text) == (0, True)
    assert end.error == "line 1: no-such-dump: command not found"


async def test_log_without_a_text_changes_nothing(bench):
    _, end = await bench.run("echo fatal ERROR", **TEXTS)
    assert (end.has_failure_text, end.error, end.messages.warnings) == (False, "", ())
    _, end = await bench.run("echo 'ERROR: no disk'; exit 2", **TEXTS)
    assert (end.has_failure_text, end.error) == (False, "ERROR: no disk")


async def test_warning_follows_those_of_the_script(bench):
    _, end = await bench.run("echo '  3 files vanished' >&2; echo ::warning low disk", **TEXTS)
    assert (end.has_failure_text, end.messages.warnings) == (
        False,
        ("low disk", "3 files vanished"),
    )


async def test_text_counts_if_it_is_split_across_writes(bench):
    gate = bench.gate()
    key = await bench.launch(f"printf 'PHP Fatal'; {gate}; echo ' error: x'", **TEXTS)
    await bench.logs.until_output(key, b"Fatal")
    gate.open()
    assert (await bench.runner.wait(key)).error == "PHP Fatal error: x"


async def test_text_counts_if_the_log_limit_drops_it(bench):
    script = "seq 20000; echo 'Fatal error: in the middle'; seq 20000"
    key, end = await bench.run(script, log_bytes=2048, **TEXTS)
    assert b"Fatal" not in bench.logs.output(key)
    assert (end.has_failure_text, end.error) == (True, "Fatal error: in the middle")


async def test_text_counts_if_it_is_printed_while_the_daemon_is_down(bench):
    gate = bench.gate()
    key = await bench.launch(f"echo ready; {gate}; echo Fatal error", **TEXTS)
    await bench.logs.until_output(key, b"ready")
    await bench.runner.stop()
    gate.open()
    bench.runner = bench.fresh_runner()
    await bench.runner.start()
    assert (await bench.runner.wait(key)).has_failure_text


async def test_line_shows_no_secret(bench):
    script = 'echo "Fatal error: bad $TOKEN"; echo "$TOKEN vanished"'
    _, end = await bench.run(script, secrets={"TOKEN": SECRET}, **TEXTS)
    assert (end.error, end.messages.warnings) == ("Fatal error: bad ***", ("*** vanished",))


async def test_masking_does_not_hide_a_text_that_contains_a_secret(bench):
    texts = {"fail_on_text": ("postgres: denied",)}
    _, end = await bench.run("echo postgres: denied", secrets={"USER_NAME": "postgres"}, **texts)
    assert (end.has_failure_text, end.error) == (True, "***: denied")


async def test_text_cannot_probe_a_part_of_a_secret(bench):
    _, end = await bench.run("echo $TOKEN", secrets={"TOKEN": SECRET}, fail_on_text=(SECRET[:7],))
    assert not end.has_failure_text


async def test_kill_stays_a_kill(bench):
    key = await bench.launch("echo Fatal error; sleep 1000", **TEXTS)
    await bench.logs.until_output(key, b"Fatal")
    await bench.runner.kill(key, grace_seconds=0)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.has_failure_text) == ("killed", False)
