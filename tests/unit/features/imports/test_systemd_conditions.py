"""Imported timers keep their conditions. The scripts run, and `systemd-analyze` is the reference."""

import os
import subprocess

import pytest

from croncord.domain.jobs.validation import read_job
from croncord.domain.runs.exit_codes import meaning_of
from tests.support.prerequisites import require
from tests.unit.features.imports.test_systemd_units import converted

WORKED, SKIPPED, FAILED = "worked", "nothing_to_do", "failed"


def result(job, prefix=(), **variables):
    """Run the job's script, and return what happened."""
    assert not job.refusal
    spec = read_job(job.fields)
    done = subprocess.run(
        [*prefix, "/bin/bash", "-c", spec.script],
        env=spec.environment | variables,
        cwd="/",
        capture_output=True,
        text=True,
        check=False,
    )
    state, reason = meaning_of(spec.exit_codes, done.returncode)
    has_worked = WORKED in done.stdout.splitlines()
    assert has_worked == (state == "succeeded" and reason is None), done
    return WORKED if has_worked else reason or state


def job_with(unit="", service="", timer="", **options):
    lines = f"{service}\nExecStart=/bin/echo {WORKED}\n[Unit]\n{unit}"
    return converted(f"[Unit]\n{timer}", lines, **options)


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / "it's $(a) 100%"
    for name in ("empty", "full", "new-disk/lost+found"):
        (folder / name).mkdir(parents=True)
    (folder / "full/data").write_text("x")
    (folder / "blank").touch(mode=0o700)
    (folder / "broken").symlink_to("absent")
    (folder / "proc").symlink_to("/proc")
    return str(folder).replace("%", "%%")


@pytest.mark.heavy
@pytest.mark.parametrize(
    "kind",
    [
        *("PathExists", "PathIsDirectory", "PathIsSymbolicLink", "PathIsMountPoint"),
        *("FileNotEmpty", "FileIsExecutable", "DirectoryNotEmpty", "PathExistsGlob"),
    ],
)
def test_path_condition_agrees_with_systemd(folder, kind):
    analyze, seen = require("systemd-analyze"), set()
    for name in (
        "absent",
        "empty",
        "full",
        "new-disk",
        "full/data",
        "blank",
        "broken",
        "proc",
        "f*",
    ):
        line = f"Condition{kind}={folder}/{name}"
        is_met = not subprocess.run([analyze, "-q", "condition", line], check=False).returncode
        expected = [WORKED, SKIPPED] if is_met else [SKIPPED, WORKED]
        assert [result(job_with(it)) for it in (line, line.replace("=", "=!", 1))] == expected, name
        seen.add(is_met)
    assert seen == {True, False}


@pytest.mark.heavy
@pytest.mark.parametrize(
    "test", ["ACPower=true", "Virtualization=container", "CPUs=>9999", "User=0"]
)
def test_host_condition_agrees_with_systemd(test):
    command = [require("systemd-analyze"), "-q", "condition", f"Condition{test}"]
    expected = [WORKED, SKIPPED][:: -1 if subprocess.run(command, check=False).returncode else 1]
    tests = (test, test.replace("=", "=!", 1))
    assert [result(job_with(f"Condition{it}")) for it in tests] == expected


@pytest.mark.parametrize(
    ("timer", "unit", "expected"),
    [
        ("", "ConditionPathExists=/\nConditionPathExists=/absent", SKIPPED),
        ("", "ConditionPathExists=|/absent\nConditionPathIsDirectory=| ! /absent", WORKED),
        ("", "ConditionPathExists=|/absent\nConditionPathExists=|!/", SKIPPED),
        ("", "ConditionPathExists=|/\nConditionPathExists=/absent", SKIPPED),
        ("ConditionPathExists=|/absent", "ConditionPathExists=|/", SKIPPED),
        ("", "AssertPathExists=/", WORKED),
        ("", "AssertPathExists=/absent", FAILED),
        ("", "AssertPathExists=|/absent\nConditionPathExists=|/", FAILED),
        ("", "AssertPathExists=/absent\nConditionPathExists=/absent", SKIPPED),
    ],
)
def test_conditions_combine_as_in_systemd(timer, unit, expected):
    assert result(job_with(unit, timer=timer)) == expected


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ("ExecCondition=true", WORKED),
        ("ExecCondition=true\nExecCondition=false", SKIPPED),
        ("ExecCondition=sh -c 'exit 254'", SKIPPED),
        ("ExecCondition=sh -c 'exit 255'", FAILED),
        ("ExecCondition=sh -c 'kill -KILL $$$$'", FAILED),
        ("ExecCondition=-false", WORKED),
        ("ExecCondition=false\nSuccessExitStatus=1", WORKED),
        ("ExecStartPre=false\nExecCondition=false", SKIPPED),
        ("Environment='T=a = a'\nExecCondition=test $T", WORKED),
        ("ExecCondition=true\nExecStartPre=false", FAILED),
    ],
)
def test_exec_condition(service, expected):
    assert result(job_with(service=service)) == expected


@pytest.mark.parametrize("more", ["", "ExecStartPost=/bin/true", "SuccessExitStatus=250"])
def test_exit_code_of_a_command_never_means_nothing_to_do(more):
    def job(code):
        return converted(service=f"ExecCondition=true\nExecStart=sh -c 'exit {code}'\n{more}")

    [code] = job(0).fields["exit_codes"]["nothing"]
    assert result(job(code)) == FAILED


def test_condition_that_cannot_be_tested_fails_the_run():
    job = job_with("ConditionVirtualization=!container")
    job.fields["script"] = job.fields["script"].replace("systemd-analyze", "not-installed")
    assert result(job) == FAILED


@pytest.mark.parametrize(
    "test", ["PathExists=!{}/a", "DirectoryNotEmpty={}", "PathExistsGlob={}/*"]
)
def test_path_that_the_user_cannot_see_fails_the_run(tmp_path, test):
    (tmp_path / "private").mkdir(mode=0)
    job = job_with(f"Condition{test.format(tmp_path / 'private')}", "User=nobody")
    prefix = () if os.getuid() else (require("setpriv"), "--reuid=nobody")
    assert result(job, prefix) == FAILED
    assert result(job_with("ConditionPathExists=/etc", "User=nobody"), prefix) == WORKED
    (tmp_path / "private").rmdir()


def test_required_mount_that_is_missing_fails_the_run(tmp_path):
    fstab = tmp_path / "fstab"
    fstab.write_text(f"proc /proc proc defaults\n/dev/sdz {tmp_path} ext4 nofail\n")
    # An exported function, because only root can choose the file with LIBMOUNT_FSTAB.
    findmnt = f'() {{ command findmnt ${{1/--fstab/--fstab --tab-file {fstab}}} "${{@:2}}"; }}'
    for path, expected in (("/proc/1", WORKED), ("/absent", WORKED), (tmp_path / "a/b", FAILED)):
        job = job_with(f"RequiresMountsFor={path}")
        assert result(job, **{"BASH_FUNC_findmnt%%": findmnt}) == expected


@pytest.mark.parametrize(
    ("unit", "without", "left_out", "expected"),
    [
        ("ConditionFirstBoot=no\nConditionPathIsMountPoint=/absent", "conditions", ["ConditionFirstBoot=no"], SKIPPED),
        ("ConditionPathExists=/%m\nConditionPathExists=/absent", "conditions", ["ConditionPathExists=/%m"], SKIPPED),
        ("[Service]\nExecCondition=false", "conditions", [], SKIPPED),
        ("[Service]\nExecCondition=false", "ExecCondition", ["ExecCondition=false"], WORKED),
        ("ConditionPathExists=/absent", "conditionpathexists", ["ConditionPathExists=/absent"], WORKED),
        (
            "ConditionFirstBoot=|no\nConditionPathExists=|/absent", "conditions",
            ["ConditionPathExists=|/absent", "ConditionFirstBoot=|no"], WORKED,
        ),
    ],
)  # fmt: skip
def test_without_leaves_out_only_what_it_must_and_names_it(unit, without, left_out, expected):
    job = job_with(unit, without=[without])
    assert [it.removeprefix("imported without ").split(",")[0] for it in job.remarks] == left_out
    assert result(job) == expected
