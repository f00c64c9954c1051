"""What becomes of jobs of Dkron: right values by its source, and by go-shellwords, which splits commands."""

import json
import shlex
from datetime import UTC, datetime

import pytest

from croncord.errors import ConfigError
from croncord.features.imports.sources import read_dkron
from croncord.schedule import next_times

NOW = datetime(2026, 11, 24, 12, 30, tzinfo=UTC)


def read(**fields):
    job = {
        "name": "job",
        "schedule": "0 0 3 * * *",
        "executor": "shell",
        "executor_config": {"command": "true"},
        **fields,
    }
    (found,) = read_dkron(json.dumps([job]).encode(), name="file", timezone="UTC")
    return found


@pytest.mark.parametrize(
    ("schedule", "zone", "first"),
    [
        ("@daily", "America/New_York", "00:00"),  # midnight of the server, whatever the job says
        ("CRON_TZ=America/New_York @daily", "", "05:00"),
        ("0 0 0 * * *", "America/New_York", "05:00"),
        ("0 ~ 7 * * *", "", "07:15"),  # the letters of `job` are 315 together
        ("0 0 ~ * * *", "", "03:00"),
        ("0 0 6 */2 * MON", "", "06:00"),
    ],
)
def test_schedules_run_when_dkron_runs_them(schedule, zone, first):
    found = read(schedule=schedule, timezone=zone)
    old = next(found.times.after(NOW))
    (new,) = next_times(found.fields["schedule"][0], found.fields["timezone"], NOW, 1, "every")
    assert old == new
    assert f"{new:%H:%M}" == first


def test_a_descriptor_that_ignores_the_zone_of_its_job_is_reported():
    assert "ignores the job's time zone Asia/Tokyo" in " ".join(
        read(schedule="@daily", timezone="Asia/Tokyo").remarks
    )
    assert not read(schedule="@every 5m", timezone="UTC").remarks[1:]


@pytest.mark.parametrize(
    ("command", "words", "operator"),
    [
        ("backup.sh > /var/log/backup.log 2>&1", ["backup.sh"], ">"),
        ("backup.sh 2>&1", ["backup.sh"], ">"),
        ("backup.sh 2 >x", ["backup.sh", "2"], ">"),
        ("rm -f a; touch b", ["rm", "-f", "a"], ";"),
        ("echo 'a;b' \"c|d\" e\\&f", ["echo", "a;b", "c|d", "e&f"], ""),
        (r'printf "a\tb\.c" d\ne', ["printf", "a\tb.c", "d\ne"], ""),
        ("echo $(date; id) `ls | wc` $HOME", ["echo", "$(date; id)", "`ls | wc`", "$HOME"], ""),
        ("echo '' x", ["echo", "", "x"], ""),
    ],
)
def test_a_command_without_a_shell_ends_at_an_operator(command, words, operator):
    found = read(executor_config={"command": command, "shell": "false"})
    assert found.fields["script"] == f"#!/bin/sh\nexec {shlex.join(words)}\n"
    assert bool(found.remarks) is bool(operator)
    assert all(f"ignored everything from `{operator}` onward" in told for told in found.remarks)


@pytest.mark.parametrize("command", ["echo 'a", "echo (a)", 'echo "a', "> file", "a\\"])
def test_a_command_that_dkron_cannot_run_is_refused(command):
    assert read(executor_config={"command": command}).refusal


@pytest.mark.parametrize(
    ("tags", "target"),
    [
        (None, {"every_node": True}),
        ({"server": "true:1"}, {"every_node": False}),
        ({"role": "dkron", "region": "global"}, {"every_node": True}),
        ({"role": "dkron:1", "disk": "ssd"}, {"every_node": False, "labels": {"disk": "ssd"}}),
        ({"dc": "dc2"}, {"every_node": True, "labels": {"dc": "dc2"}}),
    ],
)
def test_tags_that_every_node_of_dkron_has_are_no_labels(tags, target):
    found = read(tags=tags)
    assert found.fields["target"] == target
    assert ("serve --label" in " ".join(found.remarks)) is ("labels" in target)


@pytest.mark.parametrize(
    ("config", "field", "value"),
    [
        ({"mem_limit": "512MB"}, "limits", {"memory_bytes": 512 << 20}),
        ({"mem_limit": "1.5g"}, "limits", {"memory_bytes": 3 << 29}),
        ({"mem_limit": "1048576"}, "limits", {"memory_bytes": 1 << 20}),
        ({"mem_limit_kb": "2048"}, "limits", {"memory_bytes": 2 << 20}),
        ({"su": "www-data"}, "user", "www-data"),
        ({"su": "www-data:adm"}, "user", "www-data"),
        ({"cwd": "/srv"}, "working_directory", "/srv"),
    ],
)
def test_limits_user_and_directory_come_along(config, field, value):
    assert read(executor_config={"command": "true", **config}).fields[field] == value


@pytest.mark.parametrize("field", ["executor_config", "tags", "processors"])
@pytest.mark.parametrize("value", ["x", ["x"], 1])
def test_a_field_of_another_kind_refuses_its_job_only(field, value):
    assert f"{field} must be an object, not {value!r}" in read(**{field: value}).refusal


def test_what_is_disabled_is_paused():
    assert read(disabled=True).fields["paused"]


@pytest.mark.parametrize("text", ['[{"name": "a", "retries": Infinity}]', "[" * 100_000])
def test_json_that_no_dkron_writes_is_refused(text):
    with pytest.raises(ConfigError, match="file is"):
        read_dkron(text.encode(), name="file", timezone="UTC")
