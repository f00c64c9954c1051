import contextlib
import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from croncord.domain.jobs.schema import file_schema
from croncord.domain.jobs.validation import read_job
from croncord.jobfiles import toml_writer
from croncord.jobfiles.lines import json_lines, toml_lines
from croncord.jobfiles.tree import read_tree

CONFLICT = "<<<<<<< HEAD\na\n=======\n>>>>>>> topic\n"
LFS = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 5\n"


def read(files, **options):
    data = {name: it.encode() if isinstance(it, str) else it for name, it in files.items()}
    return read_tree(data, data.__getitem__, **options)


def places(files, **options):
    return [(it.file, it.line, it.field) for it in read(files, **options).errors]


def job(name, script_file=""):
    script = f"script_file = '{script_file}'" if script_file else "script = 'true'"
    return f"name = '{name}'\n{script}\n"


def test_reads_subdirectories_but_not_hidden_files_scripts_or_other_directories():
    files = {
        "jobs/a.json": '{"name": "payload"}',
        "jobs/b.toml": job("b", "a.json") + "renamed_from = 'old'",
        "jobs/c.toml": job("c", "play.yml"),
        "jobs/play.yml": "- name: !vault x",
        "jobs/team/d.TOML": job("d", "../../scripts/d.sh"),
        "jobs/.ci/x.yml": "[",
        "jobs/README.md": "",
        "jobs2/e.toml": job("e"),
        "scripts/d.sh": "echo d\n",
    }
    found = read(files, path="jobs/")
    assert found.errors == []
    assert [(it["name"], it["script"], it.get("renamed_from")) for it in found.desired().jobs] == [
        ("b", files["jobs/a.json"], "old"),
        ("c", files["jobs/play.yml"], None),
        ("d", "echo d\n", None),
    ]
    assert [it.file for it in read(files, path="jobs2/e.toml").definitions] == ["jobs2/e.toml"]
    assert places(files, path="job") == [("job", 0, "")]


def test_naming_a_job_file_as_a_script_does_not_drop_its_jobs():
    assert len(read({"a.toml": job("a", "b.toml"), "b.toml": job("b", "a.toml")}).definitions) == 2


def test_definitions_are_sent_as_plain_json():
    text = job("a") + "start_at = 2027-01-01T01:00:00+01:00\nretries = {count = 2, backoff = 1.5}"
    (it,) = read({"a.toml": text}).definitions
    assert read_job(json.loads(json.dumps(it.fields))) == it.spec


def test_reports_all_errors_with_the_lines_of_their_fields():
    files = {
        "a.toml": "[[jobs]]\nname = 'a'\nscript = '''\n[[jobs]]\nnice = 1'''\n\n[[jobs]] # [\n"
        "name = 'b'\ntimeout = 'soon'\n[jobs.retries]\ncount = -1\n",
        "b.json": '{"jobs": [\n{"name": "c", "script": "}\\""},\n{"script": "x",\n"name": "a"}]}',
        "c.yaml": "name: d\nscript: x\n---\n- name: e\n  script: x\n  target:\n    nodez: []\n",
        "d.toml": "name = 'f'\nscript = = 1\n",
        "e.json": '{"name": "g",\n\n"name": "h"}',
        "f.yaml": "name: i\nschedule: */5 * * * *\n",
        "g.toml": b"name = 'j'\n# caf\xe9\n",
        "h.toml": job("k", "empty.sh") + "renamed_from = 1",
        "i.yaml": "jobs: []\nversion: 1",
        "j.yaml": "name: l\nscript: \x1b",
        "empty.sh": "",
    }
    assert places(files) == [
        ("a.toml", 7, "script"),
        ("a.toml", 9, "timeout_seconds"),
        ("a.toml", 11, "retries.count"),
        ("b.json", 4, "name"),
        ("c.yaml", 7, "target.nodez"),
        ("d.toml", 2, ""),
        ("e.json", 3, ""),
        ("f.yaml", 2, ""),
        ("g.toml", 2, ""),
        ("h.toml", 2, "script"),
        ("h.toml", 3, "renamed_from"),
        ("i.yaml", 2, ""),
        ("j.yaml", 2, ""),
    ]
    assert read(files).errors[3].message.endswith("a.toml:2")


@pytest.mark.parametrize(
    ("script_file", "cause"),
    [
        ("../../x.sh", "outside the repository"),
        ("/x.sh", "outside the repository"),
        ("C:\\x.sh", "outside the repository"),
        ("../link", "is a symbolic link"),
        ("../link/x.sh", "is in link, a symbolic link"),
        ("gone.sh", "does not exist"),
        ("../LFS.sh", "the repository has lfs.sh"),
        ("../lfs.sh", "Git LFS pointer"),
        ("../merged.sh", "line 2, has an unresolved merge conflict"),
    ],
)
def test_rejects_unusable_scripts(script_file, cause):
    files = {"jobs/a.toml": job("a", script_file), "lfs.sh": LFS, "merged.sh": f"x\n{CONFLICT}"}
    (error,) = read(files, path="jobs", links=["link"]).errors
    assert (error.file, error.line, error.field) == ("jobs/a.toml", 2, "script_file")
    assert cause in error.message + error.hint


def test_rejects_links_pointers_and_conflicts_among_job_files():
    files = {"a.toml": f"name = 'a'\nscript = '''\n{CONFLICT}'''", "b.yaml": LFS}
    assert places(files, links=["team"]) == [("a.toml", 3, ""), ("b.yaml", 1, ""), ("team", 0, "")]


@pytest.mark.parametrize(
    ("target", "is_rejected"),
    [
        ("../docs/a.md", False),
        ("/etc/motd", False),
        ("gone", False),
        ("../to-file", False),
        ("../docs/", True),
        ("..", True),
        ("../to-docs", True),
        ("../module/jobs", True),
        ("link.d", True),
    ],
)
def test_link_is_ignored_unless_it_can_hide_job_files(target, is_rejected):
    links = {"jobs/link.d": target, "to-file": "docs/a.md", "to-docs": "docs", "module": None}
    found = read({"docs/a.md": ""}, path="jobs", links=links, link_target=links.get)
    assert ["--exclude jobs/link.d" in it.hint for it in found.errors] == [True] * is_rejected


def test_link_with_the_name_of_a_job_file_is_rejected():
    assert places({"a.txt": ""}, links=["b.toml"], link_target=lambda _: "a.txt") == [
        ("b.toml", 0, "")
    ]


@pytest.mark.parametrize(
    ("pattern", "left"),
    [
        ("a.toml", ["x/y/b.toml"]),
        ("/a.toml", ["x/a.toml", "x/y/b.toml"]),
        ("y/", ["a.toml", "x/a.toml"]),
        ("x/*.toml", ["a.toml", "x/y/b.toml"]),
        ("x", ["a.toml"]),
        ("*.toml", []),
    ],
)
def test_excluded_files_are_not_read(pattern, left):
    files = {it: job(n) for n, it in enumerate(["a.toml", "x/a.toml", "x/y/b.toml"])}
    assert [it.file for it in read(files, exclude=[pattern]).definitions] == left


def test_excluded_file_can_be_a_script():
    (it,) = read({"a.toml": job("a", "x.yml"), "x.yml": "["}, exclude=["*.yml"]).definitions
    assert it.spec.script == "["


def test_exclusion_is_suggested_only_for_files_that_are_not_job_files():
    files = {
        "package.json": '{"name": "tools", "scripts": {}}',
        "pyproject.toml": "[project.scripts]\nx = 'y'",
        "empty.yaml": "",
        "typo.toml": job("a") + "nice = = 1",
        "invalid.toml": job("b") + "nice = 99",
    }
    errors = read(files).errors
    assert {it.file for it in errors} == set(files)
    assert {it.file for it in errors if "--exclude" in it.hint} == set(list(files)[:3])
    assert not any("/typo" in it.hint for it in errors)


def test_commented_out_files_have_no_jobs():
    files = {"a.yaml": "---\r\n# name: a\r\n\r\n  # script: x", "b.toml": "# name = 'b'\n"}
    found = read(files | {"c.toml": "# c\n" + job("c")})
    assert (found.errors, len(found.definitions)) == ([], 1)


def test_schema_key_is_ignored_and_valid_in_the_schema():
    one = {"$schema": "jobs.schema.json", "name": "a", "script": "x"}
    many = {"$schema": "jobs.schema.json", "x-base": 1, "jobs": [{"name": "b", "script": "x"}]}
    found = read({"a.json": json.dumps(one), "b.json": json.dumps(many)})
    assert (found.errors, len(found.definitions)) == ([], 2)
    for value in (one, many):
        Draft202012Validator(file_schema()).validate(value)


def test_merge_keys_prefer_own_keys_and_then_earlier_mappings():
    text = """
x-slow: &slow {nice: 9, owner: slow}
jobs:
  - &base {name: a, script: ./sync, nice: 1}
  - name: b
    <<: [*slow, *base]
    owner: own
    environment: {<<: {A: '1'}, B: '2'}
  - {<<: *base, name: c}
"""
    jobs = [it.spec for it in read({"a.yaml": text}).definitions]
    assert [(it.name, it.script, it.nice, it.owner) for it in jobs] == [
        ("a", "./sync", 1, ""),
        ("b", "./sync", 9, "own"),
        ("c", "./sync", 1, ""),
    ]
    assert jobs[1].environment == {"A": "1", "B": "2"}
    assert places({"a.yaml": text.replace("nice: 9", "nice: 99")}) == [("a.yaml", 2, "nice")]
    (error,) = read({"a.yaml": "name: a\n<<: base"}).errors
    assert (error.line, "must be a mapping" in error.message) == (2, True)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_saved_on_windows_give_the_same_jobs(encoding):
    files = {
        "a.toml": "name = 'a'\nscript = '''\necho ä\ntrue\n'''\n",
        "b.yaml": "- name: b\n  script: |\n    x\n    y\n- name: c\n  script_file: bin/c.sh\n",
        "d.json": '\n{"name": "d",\n"script": "x"}\n',
        "bin/c.sh": "echo ü\ntrue\n",
    }
    saved = {
        name: it.replace("\n", "\r\n").replace("/", "\\").encode(encoding)
        for name, it in files.items()
    }
    assert len(read(saved).definitions) == 4
    assert read(saved) == read(files)


def test_a_shared_script_is_read_once_and_counts_for_each_job():
    files = {f"{n:03}.toml": job(n, "x.sh").encode() for n in range(200)} | {"x.sh": b"x" * 2**20}
    (error,) = read_tree(list(files), files.pop).errors
    assert (error.file, "larger than 64 MiB" in error.message) == ("063.toml", True)


def test_aliases_count_for_each_use():
    text = f"name: a\nscript: &s {'x' * 2**16}\ntags: [{'*s,' * 1024}]"
    (error,) = read({"a.yaml": text}).errors
    assert "larger than 64 MiB" in error.message


def test_reading_stops_after_too_many_errors():
    errors = read({"a.json": json.dumps([{}] * 5000)}).errors
    assert (len(errors), errors[-1].message) == (1001, "reading stopped here, after 1,000 errors")


@pytest.mark.parametrize("form", ["{} = 1", "[{}]", "a = {{{} = 1}}"])
def test_a_long_dotted_key_is_rejected_before_parsing(form):
    (error,) = read({"a.toml": form.format(".".join("a" * 1000))}).errors
    assert "nested too deeply" in error.message


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("a.json", '{"script": "x",\n"name": "\\ud800"}'),
        ("a.yaml", 'name: a\nscript_file: "\\ud800"'),
        ("a.yaml", "name: a\nnice: 1.0e999"),
        ("\udce9.toml", "name = 'a'\nnice = 1.0e999"),
        ("a.toml", "name = 'a'\nscript_file = 0x" + "f" * 9000),
    ],
    ids=range(5),
)
def test_values_that_json_cannot_carry_are_errors_with_a_line(file, text):
    (error,) = json.loads(msgspec.json.encode(read({file: text}).errors))
    assert error["line"] == 2


SYNTAX = st.text("[]{}:,=.\"'\\\n #a1", max_size=60)


@given(SYNTAX)
def test_scanning_ends_for_any_text(text):
    for scan in (toml_lines, json_lines):
        with contextlib.suppress(ValueError):
            scan(text)


@given(SYNTAX)
def test_strings_do_not_shift_line_numbers(value):
    jobs = [{"script": value, "environment": {value: [value]}}, {"script": value, "last": 1}]
    for scan, text in (
        (toml_lines, toml_writer.document(jobs)),
        (json_lines, json.dumps({"jobs": jobs}, indent=1)),
    ):
        line = text.partition("last")[0].count("\n") + 1
        assert scan(text).keys["jobs"].items[1].of("last") == line


@pytest.mark.parametrize(
    "text",
    [
        "- name: a\n  script: &s |\n    ä\n  tags: &t [on, '1', 022]\n- {name: b, script: *s, tags: *t}",
        "name: a\nschedule: */5 * * * *",
        "name: &n a\nscript: &n b",
        "name: a\nscript: &s [*s]",
    ],
)
def test_long_yaml_is_read_like_short_yaml(text):
    short = read({"a.yaml": text})
    assert len(short.definitions) == 2 or len(short.errors) == 1
    assert read({"a.yaml": f"{text}\n#{'x' * 2**18}"}) == short


def test_reading_stops_at_a_large_data_file_without_parsing_it():
    files = {"a.json": b"[" * 5 * 2**20, "b.json": b"{}"}
    (error,) = read_tree(list(files), files.pop).errors
    assert (error.file, error.message, list(files)) == ("a.json", "defines no jobs", ["b.json"])
