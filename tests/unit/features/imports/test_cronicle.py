"""What becomes of events of Cronicle: right values by its source, `launchJob` above all."""

import json

import pytest

from croncord.errors import ConfigError
from croncord.features.imports.sources import read_cronicle

SHELL = {"id": "shellplug", "title": "Shell Script", "enabled": 1, "command": "bin/shell-plugin.js"}
GENERAL = {"id": "general", "title": "General", "enabled": 1, "max_children": 0}
DAILY = {"hours": [3], "minutes": [0]}


def event(key="e1", **fields):
    return {
        "id": key,
        "title": key,
        "enabled": 1,
        "category": "general",
        "plugin": "shellplug",
        "params": {"script": "true\n"},
        "target": "allgrp",
        "timing": DAILY,
        "max_children": 1,
        **fields,
    }


def export(*events, plugins=(SHELL,), categories=(GENERAL,), groups=(), announced=None):
    """Return an export as `control.sh export` writes it, a page for each two events."""
    lines = ["# Cronicle Data Export v1.0", "# Format: KEY - JSON", ""]
    lists = {"plugins": plugins, "categories": categories, "server_groups": groups}
    for name, items in {**lists, "schedule": events}.items():
        length = len(items) if announced is None or name != "schedule" else announced
        lines.append(f"global/{name} - {json.dumps({'type': 'list', 'length': length})}")
        for page in range(0, len(items), 2):
            text = json.dumps({"items": items[page : page + 2]}, ensure_ascii=False)
            lines.append(f"global/{name}/{page // 2} - {text}")
    return "\n".join(lines).encode()


def read(data, **options):
    return {one.label: one for one in read_cronicle(data, name="file", timezone="UTC", **options)}


def remarks(found):
    return " ".join(found.remarks)


OFF = {"id": "c1", "title": "Old", "enabled": 0}


@pytest.mark.parametrize(
    ("data", "paused"),
    [
        (export(event()), False),
        (export(event(enabled=0)), True),
        (export(event(category="c1"), categories=[OFF]), True),
        (export(event(), plugins=[{**SHELL, "enabled": 0}]), True),
        (export(event(category="gone")), True),
        (json.dumps({"rows": [event(enabled=0)]}).encode(), True),
    ],
)
def test_what_is_switched_off_there_is_paused_here(data, paused):
    found = read(data)["e1"]
    assert found.fields["paused"] is paused
    assert ("the job is created paused" in remarks(found)) is paused


def test_a_disabled_event_runs_when_a_chain_starts_it():
    data = export(
        event("first", chain="second", chain_error="second"),
        event("second", enabled=0),
        event("third", enabled=0, category="c1"),
        event("fourth", chain="third"),
        categories=[GENERAL, OFF],
    )
    found = read(data)
    second, third = found["second"].fields, found["third"].fields
    assert (second["paused"], second["schedule"]) == (False, ["@manual"])
    assert second["after"] == [{"job": "first", "on": "always"}]
    assert found["second"].times is None
    assert (third["paused"], third["schedule"]) == (True, ["0 3 * * *"])


def test_a_chain_that_leads_back_is_left_open():
    data = export(event("a", chain="b"), event("b", chain="c"), event("c", chain="a"))
    found = read(data)
    assert [one.fields.get("after", [{}])[0].get("job") for one in found.values()] == [
        None,
        "a",
        "b",
    ]
    assert "the `chain` setting is dropped because chaining to a would create a cycle" in remarks(
        found["c"]
    )


def test_user_directory_and_variables_come_from_the_plugin():
    params = [
        {"id": "script", "type": "textarea", "value": "#!/bin/sh\n"},
        {"id": "json", "type": "checkbox", "value": 0},
        {"id": "region", "type": "text", "value": "eu"},
        {"id": "bucket", "type": "text", "value": "$STAGE-$REGION"},
        {"id": "key", "type": "hidden", "value": "trusted"},
        {"id": "path", "type": "text", "value": "/opt/bin:$PATH"},
    ]
    plugin = {
        **SHELL,
        "id": "pcopy",
        "uid": "www-data",
        "gid": "adm",
        "cwd": "/srv/app",
        "env": {"STAGE": "live", "DEBUG": False},
        "params": params,
    }
    given = {"script": "echo $JOB_ID $JOB_LOG\n", "region": "us", "key": "other", "duration": "60"}
    found = read(export(event(plugin="pcopy", params=given), plugins=[plugin]))["e1"]
    assert (found.fields["user"], found.fields["working_directory"]) == ("www-data", "/srv/app")
    assert found.fields["environment"] == {
        "STAGE": "live",
        "DEBUG": "false",
        "REGION": "us",
        "BUCKET": "live-us",
        "KEY": "trusted",
    }
    for said in ("group adm", "PATH is not imported", "use CRONCORD_RUN_ID", "reads JOB_LOG"):
        assert said in remarks(found)


def test_a_category_limits_its_events_and_says_what_they_do_not():
    category = {
        "id": "c2",
        "title": "One at a time",
        "enabled": 1,
        "max_children": 1,
        "memory_limit": 1 << 30,
        "notify_fail": "ops@example.net",
    }
    found = read(export(event(category="c2"), categories=[GENERAL, category]))["e1"]
    assert found.fields["locks"] == ["category-One-at-a-time:1"]
    assert found.fields["limits"] == {"memory_bytes": 1 << 30}
    assert found.fields["tags"] == ["One at a time"]
    assert "notify_fail (ops@example.net)" in remarks(found)
    assert "tags" not in read(export(event()))["e1"].fields


@pytest.mark.parametrize(
    ("timing", "schedule"),
    [
        ({"days": list(range(1, 8)), "weekdays": [1]}, "* * * * 1#1"),
        ({"days": list(range(15, 29)), "weekdays": [2, 5]}, "* * * * 2#3,5#3,2#4,5#4"),
        ({"days": [29, 30, 31], "weekdays": [0]}, "* * * * 0#5"),
        ({"days": [13], "weekdays": [5]}, None),
    ],
)
def test_weekdays_in_whole_weeks_of_the_month_can_be_said(timing, schedule):
    found = read(export(event(timing=timing)))["e1"]
    assert found.fields.get("schedule") == (schedule and [schedule])
    assert bool(found.refusal) is (schedule is None)


@pytest.mark.parametrize("separator", ["\u2028", "\u2029", "\u0085", "\x1c"])
def test_characters_that_end_lines_elsewhere_lose_no_event(separator):
    data = export(event("a", notes=f"one{separator}two"), event("b"), event("c"))
    assert list(read(data)) == ["a", "b", "c"]


def test_events_that_the_file_announces_and_does_not_have_are_reported():
    answer = {"rows": [event()], "list": {"length": 51}}
    assert (
        "file contains only 1 of 51 events" in read(json.dumps(answer).encode())["50 more"].refusal
    )
    assert (
        "file contains only 2 of 3 events"
        in read(export(event("a"), event("b"), announced=3))["1 more"].refusal
    )


def test_a_damaged_line_of_a_known_list_is_refused_by_its_number():
    with pytest.raises(ConfigError, match="file is not valid JSON: line 12: Unterminated"):
        read(export(event("a"), event("b"), event("c"), groups=[{"id": "g"}])[:-9])


@pytest.mark.parametrize(
    ("target", "groups", "expected"),
    [
        ("gm4x8a1b200", [{"id": "gm4x8a1b200", "title": "Web"}], {"labels": {"group": "Web"}}),
        ("gm4x8a1b200", None, {"labels": {"group": "gm4x8a1b200"}}),
        ("web01.example.net", None, {"nodes": ["web01.example.net"]}),
        ("database01", [], {"nodes": ["database01"]}),
    ],
)
def test_a_target_is_a_server_group_or_a_server(target, groups, expected):
    one = event(target=target)
    data = json.dumps([one]).encode() if groups is None else export(one, groups=groups)
    assert read(data)["e1"].fields["target"] == {**expected, "strategy": "random"}
