import contextlib
import itertools
import json
import re
import sys
import tomllib

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from croncord.cli.jobs.files import names_left_out, read_jobs
from croncord.domain.jobs.validation import read_job
from croncord.errors import ConfigError, Invalid
from croncord.jobfiles.export import write_jobs
from croncord.jobfiles.formats import parse
from croncord.service.jobs.views import spec_json


def written(tmp_path, text, name="jobs.toml"):
    path = tmp_path / name
    path.write_bytes(text.encode())
    return path


def test_a_toml_file_holds_many_jobs(tmp_path):
    path = written(
        tmp_path,
        """
        [[jobs]]
        name = "a"
        schedule = "@daily"
        start_at = 2027-01-01T00:00:00Z
        script = '''
        #!/bin/sh
        true
        '''
        [jobs.environment]
        MODE = "fast"
        [[jobs]]
        name = "b"
        script = "false"
        """,
    )
    first, second = read_jobs(path).jobs
    assert (first.name, first.environment, first.start_at.year) == ("a", {"MODE": "fast"}, 2027)
    assert second.schedule == ("@manual",)


def test_yaml_means_what_is_written(tmp_path):
    path = written(
        tmp_path,
        """
        jobs:
          - name: on
            schedule: [30 2 * * *, "@daily"]
            start_at: 2027-01-01T00:00:00Z
            timeout_seconds: 90
            retries: {count: 2, backoff: 1.5}
            umask: 022
            paused: true
            environment: {ANSWER: no, TIME: 22:30, NAME: null-ish}
            after:
              - job: other
                on: failure
            script: |
              #!/bin/sh
              true
        """,
        "jobs.yaml",
    )
    (job,) = read_jobs(path).jobs
    assert (job.name, job.schedule) == ("on", ("30 2 * * *", "@daily"))
    assert (job.start_at.year, job.timeout_seconds, job.umask) == (2027, 90, "022")
    assert (job.retries.count, job.retries.backoff, job.paused) == (2, 1.5, True)
    assert job.environment == {"ANSWER": "no", "TIME": "22:30", "NAME": "null-ish"}
    assert [(it.job, it.on) for it in job.after] == [("other", "failure")]
    assert job.script == "#!/bin/sh\ntrue\n"


def test_without_its_library_yaml_is_refused_with_what_to_do(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "yaml", None)
    with pytest.raises(Invalid, match="PyYAML") as caught:
        read_jobs(written(tmp_path, "jobs: []", "jobs.yaml"))
    assert "croncord[yaml]" in caught.value.hint


@pytest.mark.parametrize(
    "value",
    [
        {"name": "a", "script": "true"},
        [{"name": "a", "script": "true"}],
        {"jobs": [{"name": "a", "script": "true"}]},
    ],
)
def test_json_may_be_one_job_a_list_or_named_jobs(tmp_path, value):
    (job,) = read_jobs(written(tmp_path, json.dumps(value), "jobs.json")).jobs
    assert job.name == "a"


def test_a_script_may_lie_beside_the_file_that_names_it(tmp_path):
    (tmp_path / "backup.sh").write_bytes(b"#!/bin/sh\ntrue\n")
    (job,) = read_jobs(written(tmp_path, 'name = "a"\nscript_file = "backup.sh"\n')).jobs
    assert job.script == "#!/bin/sh\ntrue\n"


@pytest.mark.parametrize("path", ["../x.sh", "..\\x.sh", "{}/x.sh", "link", "odd\\name"])
def test_a_local_script_may_be_anywhere(tmp_path, path):
    (tmp_path / "jobs").mkdir()
    for link in ("link", "odd\\name"):
        (tmp_path / "jobs" / link).symlink_to(written(tmp_path, "echo x\n", "x.sh"))
    written(tmp_path, f"name = 'a'\nscript_file = '{path.format(tmp_path)}'", "jobs/a.toml")
    assert [job.script for job in read_jobs(tmp_path / "jobs").jobs] == ["echo x\n"]


def test_subdirectories_are_read_only_on_request(tmp_path):
    for name in ("team", ".hidden"):
        (tmp_path / name).mkdir()
        written(tmp_path, f"name = '{name}'\nscript_file = '../team/x.json'", f"{name}/a.toml")
    written(tmp_path, "{}", "team/x.json")
    written(tmp_path, JOB)
    (tmp_path / "team/loop").symlink_to(tmp_path)
    assert [job.name for job in read_jobs(tmp_path).jobs] == ["a"]
    assert [job.name for job in read_jobs(tmp_path, recursive=True).jobs] == ["a", "team"]


def test_a_directory_is_all_its_job_files_in_order_of_name(tmp_path):
    written(tmp_path, 'name = "second"\nscript = "true"', "b.toml")
    written(tmp_path, '{"name": "first", "script": "true"}', "a.json")
    written(tmp_path, "not a job", "README")
    assert [job.name for job in read_jobs(tmp_path).jobs] == ["first", "second"]


def test_all_wrong_fields_of_all_files_are_reported_at_once(tmp_path):
    written(tmp_path, 'name = "a"\nscript = "x"\nschedule = "61 * * * *"', "a.toml")
    written(tmp_path, 'name = "b"\nscript = "x"\nshedule = "@daily"\ntimezone = "Mars"', "b.toml")
    with pytest.raises(Invalid) as caught:
        read_jobs(tmp_path)
    assert [e.field.removeprefix(f"{tmp_path}/") for e in caught.value.errors] == [
        "a.toml:3: a: schedule",
        "b.toml:3: b: shedule",
        "b.toml:4: b: timezone",
    ]
    assert "Nothing was changed" in caught.value.hint


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("jobs.yaml", "jobs: [", "is not valid YAML"),
        ("jobs.yml", "jobs: {}", "defines no jobs"),
        ("jobs.yaml", "name: a\nname: b\n", "duplicate key 'name'"),
        ("jobs.yaml", "- !!python/object/apply:os.system [x]", "is not valid YAML"),
        ("jobs.yaml", "a: *nobody", "is not valid YAML"),
        ("jobs.yaml", "[" * 400, "is not valid YAML"),
        ("jobs.yaml", "? [a]\n: b\n", "a key must be a string"),
        ("jobs.yaml", "&a [*a]\n", "is not valid YAML"),
        ("jobs.toml", "jobs = [", "is not valid TOML"),
        ("jobs.json", "{", "is not valid JSON"),
        ("jobs.toml", "", "defines no jobs"),
        ("jobs.toml", "[job]\nx = 1", "defines no jobs"),
        ("jobs.json", '{"jobs": [1]}', "defines no jobs"),
        ("jobs.json", "3", "defines no jobs"),
    ],
)
def test_a_file_that_cannot_be_read_says_why(tmp_path, name, text, said):
    with pytest.raises(Invalid, match=said):
        read_jobs(written(tmp_path, text, name))


def test_commented_out_file_is_skipped_only_in_a_directory(tmp_path):
    file = written(tmp_path, "# name: a\n", "a.yaml")
    assert read_jobs(tmp_path).jobs == []
    with pytest.raises(Invalid, match="defines no jobs"):
        read_jobs(file)


JOB = 'name = "a"\nscript = "true"\n'
AS_JSON = '{"name": "a", "script": "true"}'
BOMB = "a: &a [x, x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"{new}: &{new} [{', '.join([f'*{old}'] * 10)}]\n"
    for old, new in itertools.pairwise("abcdefghi")
)


@pytest.mark.parametrize(
    ("name", "saved"),
    [
        ("jobs.toml", JOB.encode("utf-8-sig")),
        ("Jobs.TOML", JOB.replace("\n", "\r\n").encode("utf-16")),
        ("jobs.JSON", AS_JSON.encode("utf-8-sig")),
        ("jobs.json", AS_JSON.encode("utf-16")),
        ("jobs.YML", b"name: a\rscript: 'true'\r"),
    ],
)
def test_a_job_file_may_be_saved_by_any_program(tmp_path, name, saved):
    (tmp_path / name).write_bytes(saved)
    assert [job.name for job in read_jobs(tmp_path / name).jobs] == ["a"]
    assert [job.name for job in read_jobs(tmp_path).jobs] == ["a"]


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("a.json", '{"name": "a", "tags": [], "tags": []}', "duplicate key 'tags'"),
        ("a.json", f'{{"version": 1, "jobs": [{AS_JSON}]}}', "unknown top-level key 'version'"),
        ("a.json", '{"name": "a",\n "nice": NaN}', "NaN is not a valid JSON number"),
        ("a.json", '{"name": "a",\n "nice" 1}', "line 2 column 9"),
        ("a.json", "[" * 100_000, "nested too deeply"),
        ("a.toml", "a = " + "[" * 100_000, "nested too deeply"),
        (
            "a.yaml",
            "name: a\nschedule: */5 * * * *\n",
            ":2: is not valid YAML: put the value in quotes",
        ),
        (
            "a.yaml",
            "name: a\nschedule:\n- @daily\n",
            ":3: is not valid YAML: put the value in quotes",
        ),
        ("a.yaml", "name: a\nretries:\n\tcount: 2\n", ":3: is not valid YAML: indent with spaces"),
        ("a.yaml", BOMB, "more than 1,000,000 values"),
    ],
)
def test_a_file_is_refused_with_the_cause_and_where_it_is(tmp_path, name, text, said):
    with pytest.raises(Invalid, match=f"{name}.*{re.escape(said)}"):
        read_jobs(written(tmp_path, text, name))


@pytest.mark.parametrize(
    ("name", "text", "remedy"),
    [
        ("a.toml", f"```toml\n{JOB}```\n", "Remove the Markdown code fences"),
        ("a.toml", 'name =\u00a0"a"', "contains a non-breaking space"),
        ("a.json", '{\n\u201cname\u201d: "a"}', "contains a curly quote"),
        ("a.toml", "a = \n# \u00a0", ""),
    ],
)
def test_a_file_that_was_pasted_from_a_chat_is_refused_with_a_remedy(tmp_path, name, text, remedy):
    with pytest.raises(Invalid) as refused:
        read_jobs(written(tmp_path, text, name))
    assert remedy in refused.value.hint
    assert (refused.value.hint != "Nothing was changed.") == bool(remedy)


def test_what_a_directory_leaves_out_is_known_and_so_are_the_jobs_in_it(tmp_path):
    written(tmp_path, 'name = "read"\nscript_file = "read.sh"', "read.toml")
    written(tmp_path, "true", "read.sh")
    written(tmp_path, 'name = "spare"\nscript = "true"', "spare.toml.txt")
    written(tmp_path, "- {name: old, script: 'true'}", "old.yaml~")
    written(tmp_path, "About [[jobs]]", "README.md")
    (tmp_path / "team").mkdir()
    written(tmp_path, '{"name": "inner", "script": "true"}', "team/inner.json")
    left_out = read_jobs(tmp_path).left_out
    assert [path.name for path in left_out] == ["README.md", "old.yaml~", "spare.toml.txt", "team"]
    assert names_left_out(left_out) == {
        "spare": tmp_path / "spare.toml.txt",
        "old": tmp_path / "old.yaml~",
        "inner": tmp_path / "team/inner.json",
    }
    written(tmp_path, "name = 'half'\nscript = '", "half.toml.bak")
    with pytest.raises(
        ConfigError, match=r"might delete jobs that the file defines: .*half\.toml\.bak"
    ):
        names_left_out(read_jobs(tmp_path).left_out)


def test_a_missing_script_file_is_reported_by_name(tmp_path):
    with pytest.raises(Invalid, match=r"gone\.sh"):
        read_jobs(written(tmp_path, 'name = "a"\nscript_file = "gone.sh"'))


@pytest.mark.parametrize("as_json", [False, True])
def test_what_is_exported_is_read_back_as_the_same_jobs(tmp_path, as_json):
    specs = [
        read_job({"name": "plain", "script": "true\n"}),
        read_job(
            {
                "name": "full ✓",
                "script": "#!/bin/sh\r\necho '''x'''\nmixed\n",
                "schedule": ["0 3 * * *", "@every 90s"],
                "timezone": "Europe/Berlin",
                "tags": ["a", "b c"],
                "environment": {"A": "1\n2"},
                "target": {"labels": {"rack.unit": "7"}, "nodes": ["n 1"]},
                "start_at": "2027-01-01T00:00:00.250Z",
                "retries": {"count": 2, "backoff": 1.5},
                "timeout_seconds": 60,
                "paused": True,
            }
        ),
    ]
    answers = [spec_json(spec) | {"id": "01", "version": 3, "next_run": None} for spec in specs]
    text = write_jobs(answers, as_json=as_json)
    assert read_jobs(written(tmp_path, text, "out.json" if as_json else "out.toml")).jobs == specs


def test_an_export_says_only_what_differs_from_the_defaults():
    spec = read_job({"name": "a", "script": "true\n", "retries": {"count": 2}})
    exported = tomllib.loads(write_jobs([spec_json(spec)], as_json=False))
    assert exported == {
        "jobs": [{"name": "a", "schedule": "@manual", "retries": {"count": 2}, "script": "true\n"}]
    }


def test_an_export_says_of_a_value_to_ask_for_only_what_is_not_as_usual():
    asked = [{"name": "DAY", "kind": "date"}, {"name": "REGION", "default": "eu"}]
    job = spec_json(read_job({"name": "a", "script": "true", "parameters": asked}))
    text = write_jobs([job], as_json=False)
    assert tomllib.loads(text)["jobs"][0]["parameters"] == asked


@pytest.mark.heavy
@given(
    st.sampled_from(["TOML", "JSON", "YAML"]),
    st.text(max_size=80) | st.text("[]{}:,-=*&!|>%@`\"'\\\n\t #aUxue0179.", max_size=80),
)
@example("YAML", '"\\UFFFFFFFF"')
@example("TOML", 'a = "\\UFFFFFFFF"')
@example("JSON", "1" * 5000)
@example("YAML", "1" * 5000)
@example("TOML", "a = " + "1" * 5000)
def test_any_text_is_read_or_refused_as_a_value(kind, text):
    with contextlib.suppress(ValueError):
        parse(text, kind)
