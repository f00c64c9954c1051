"""Conversion of systemd units to jobs. tests/hosts checks `calls.json` against a real systemd."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from croncord.errors import ConfigError
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.host import Directories
from croncord.features.imports.systemd.listing import Listing
from croncord.features.imports.systemd.values import seconds

SAMPLES = Path(__file__).parents[3] / "data" / "import" / "systemd"
RECORDED = json.loads((SAMPLES / "calls.json").read_text())


def converted(timer="", service="", **options):
    text = (
        f"# a.timer\n[Timer]\nOnCalendar=daily\n{timer}\n"
        f"# a.service\n[Service]\nType=oneshot\nExecStart=/bin/true\n{service}"
    )
    options = Options(**{"timezone": "UTC", "node": "n1", **options})
    return convert(Timer("a.timer", Listing(text)), options)


def exit_code(script, environment):
    return subprocess.run(["/bin/bash", "-c", script], env=environment, check=False).returncode


@pytest.mark.parametrize("name", [it for it in RECORDED if it != "users"])
def test_script_passes_the_same_arguments_and_variables_as_systemd(tmp_path, name):
    shutil.copytree(SAMPLES, tmp_path, dirs_exist_ok=True)
    show = tmp_path / "show"
    show.write_text(show.read_text().replace("/usr/bin/python3", sys.executable))
    (tmp_path / f"{name}.timer").write_text("[Timer]\nOnCalendar=daily")
    timer = Timer(f"{name}.timer", Directories([tmp_path]))
    job = convert(timer, Options(timezone="UTC", node="")).fields
    code = exit_code(job["script"].replace("/opt/probe", str(tmp_path)), job["environment"])
    calls = [json.loads(it) for it in (tmp_path / "calls").read_text().splitlines()]
    assert {"argv": [it["argv"] for it in calls], "env": calls[-1]["env"]} == RECORDED[name]
    assert code == (4 if name == "codes" else 0)


def test_missing_environment_file_is_never_a_success():
    job = converted(service="EnvironmentFile=/does/not/exist\nSuccessExitStatus=1 2").fields
    assert exit_code(job["script"], job["environment"]) == 3


def test_only_privileged_commands_run_as_root():
    job = converted(service="User=man\nExecStart=+/bin/id").fields
    assert job["user"] == "root"
    assert job["script"].splitlines()[-2:] == [
        'setpriv --reuid=man --regid="$_group" --init-groups /bin/true || exit',
        "exec /bin/id",
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [("50", 50), ("2 h", 7200), ("1.5h30s", 5430), ("55s500ms", 56), ("1M 1m", 2_629_860)],
)
def test_time_spans(text, expected):
    assert seconds(text) == expected


@pytest.mark.parametrize(
    ("lines", "field", "expected"),
    [
        ("OnCalendar=Mon 5:20", "schedule", ["@oncalendar daily", "@oncalendar Mon 5:20"]),
        ("OnBootSec=\nOnUnitActiveSec=90min", "schedule", ["@every 1h30m"]),
        ("OnUnitActiveSec=24h", "schedule", ["@oncalendar daily"]),
        (
            "OnCalendar=\nOnCalendar=06:00 Europe/Berlin\nOnUnitActiveSec=1d",
            "schedule",
            ["@oncalendar 06:00 Europe/Berlin"],
        ),
        ("OnCalendar=\nOnCalendar=weekly\nOnUnitActiveSec=8d", "schedule", ["@oncalendar weekly"]),
        ("OnCalendar=\nOnUnitInactiveSec=600", "schedule", ["@after-end 10m"]),
        ("OnBootSec=0", "target", {"nodes": ["n1"], "on_boot": True}),
        ("RandomizedDelaySec=1\nRandomizedDelaySec=12h", "jitter_seconds", 43200),
        ("Persistent=Yes", "misfire", {"policy": "run_once", "window_seconds": 366 * 86400}),
        ("Persistent=off", "misfire", {"policy": "skip", "window_seconds": 60}),
    ],
)
def test_timer_directives(lines, field, expected):
    assert converted(timer=lines).fields[field] == expected


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("", {"user": "root", "working_directory": "/", "timeout_seconds": None}),
        ("User=ada\nGroup=ada\nWorkingDirectory=~", {"user": "ada", "working_directory": ""}),
        ("TimeoutSec=5min\nTimeoutStopSec=7", {"timeout_seconds": 300, "kill_grace_seconds": 7}),
        ("Type=simple\nTimeoutStartSec=5\nRuntimeMaxSec=1h", {"timeout_seconds": 3600}),
        ("TimeoutSec=infinity", {"timeout_seconds": None, "kill_grace_seconds": 3600}),
        ("IOSchedulingPriority=0\nUMask=0007", {"ionice": "best-effort:0", "umask": "007"}),
        (
            "SuccessExitStatus=TEMPFAIL 24 SIGHUP",
            {"exit_codes": {"success": [0, 24, 75], "nothing": []}},
        ),
        ("PrivateTmp=yes\nPrivateTmp=no\nX-Team=a\nNice=-5", {"nice": -5}),
        (
            "[Unit]\nConditionACPower=true\nConditionHost=\nWants=network.target a.timer",
            {"nice": 0},
        ),
    ],
)
def test_service_directives(lines, expected):
    fields = converted(service=lines).fields
    assert {name: fields[name] for name in expected} == expected


@pytest.mark.parametrize(
    ("timer", "service", "message"),
    [
        ("OnCalendar=", "", "has no trigger"),
        ("OnUnitInactiveSec=5", "", "cannot be combined"),
        ("RandomizedDelaySec=5 mins", "", "RandomizedDelaySec in a.timer must be a time span"),
        ("RandomizedDelaySec=5d", "", "RandomizedDelaySec in a.timer exceeds one day"),
        ("Unit=b.service", "", "b.service was not found"),
        ("Unit=b.target", "", "must be a service"),
        ("[Unit]\nConditionFirstBoot=no", "", "cannot keep ConditionFirstBoot"),
        ("[Unit]\nConditionPathExists=a", "", "must be an absolute path; if the job is safe"),
        ("", "User=ada\n[Unit]\nConditionUser=root", "cannot keep ConditionUser"),
        ("", "ExecStart=", "has no ExecStart"),
        ("", "ExecStart=/bin/date +%F", "specifier %F"),
        ("", "ExecStart=/bin/echo it's", "unmatched '"),
        ("", "ExecStart=./run", "absolute path"),
        ("", "Type=forking\nGroup=adm\nuser=ada", "cannot keep Type, user, Group"),
        ("", "[Unit]\nRequires=db.service\nOnFailure=x.service", "--without Requires,OnFailure"),
        ("", "--verbose", "line 4 of a.service must be Name=value"),
        pytest.param("", "#" * 70_000, "longer than the limit", id="long"),
        pytest.param("", "ExecStart=a\n" * 200, "more than 200 commands", id="many"),
    ],
)
def test_rejections_name_the_cause(timer, service, message):
    assert message in converted(timer, service).refusal


def test_directives_are_left_out_only_on_request():
    lines = "ProtectHome=yes\nDynamicUser=yes\n[Unit]\nConditionFirstBoot=no"
    assert converted(service=lines).refusal.endswith("--without sandboxing,DynamicUser,conditions")
    groups = ["sandboxing", "conditions"]
    assert "cannot keep DynamicUser;" in converted(service=lines, without=groups).refusal
    assert converted(service=lines, without=[*groups, "DynamicUser"]).remarks == [
        "imported without ProtectHome, DynamicUser, ConditionFirstBoot=no",
        "the job runs as root",
    ]


def test_boot_trigger_needs_a_node():
    assert "OnBootSec needs the node" in converted("OnBootSec=1", node="").refusal


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[Timer]\nOnCalendar=daily", "has no file name"),
        ("# a.service\n[Service]", "has no timer"),
        ("# a.timer\n[Timer]\n# a.timer\n[Unit]", "two different files"),
    ],
)
def test_ambiguous_listing_is_rejected(text, message):
    with pytest.raises(ConfigError, match=message):
        Listing(text)


@pytest.mark.parametrize("calendar", ["Mon..Fri 03:00", "2027-*-* 03:00", "Mon..Fri *:*"])
def test_an_interval_that_adds_runs_to_a_calendar_is_refused(calendar):
    found = converted(timer=f"OnCalendar=\nOnCalendar={calendar}\nOnUnitActiveSec=24h")
    assert "--without OnUnitActiveSec" in found.refusal
