"""Job files are read as typed: numbers keep their digits, and short forms work or are explained."""

import pytest
from jsonschema import Draft202012Validator

from croncord.cli.jobs.files import read_jobs
from croncord.domain.jobs.input_fields import misplaced_field_warnings
from croncord.domain.jobs.schema import job_schema
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Dependency
from croncord.errors import Invalid

YAML = "name: t\nscript: 'true'\n"
TOML = "name = 't'\nscript = 'true'\n"


@pytest.fixture
def read(tmp_path):
    def read_file(suffix, text):
        path = tmp_path / f"job.{suffix}"
        path.write_text(text)
        (job,) = read_jobs(path).jobs
        return job

    return read_file


VERSIONS = {
    "yaml": YAML + "retries: {backoff: 1.50}\n"
    "parameters: [{name: V, kind: choice, choices: [3.9, 3.10, 0.0000001], default: 3.10}]",
    "toml": TOML + "retries = {backoff = 1.50}\n"
    "parameters = [{name = 'V', kind = 'choice', choices = [3.9, 3.10, 0.0000001], default = 3.10}]",
    "json": '{"name": "t", "script": "true", "retries": {"backoff": 1.50}, "parameters": '
    '[{"name": "V", "kind": "choice", "choices": [3.9, 3.10, 0.0000001], "default": 3.10}]}',
}


@pytest.mark.parametrize("suffix", VERSIONS)
def test_choices_and_defaults_keep_their_digits(read, suffix):
    job = read(suffix, VERSIONS[suffix])
    (parameter,) = job.parameters
    assert (parameter.choices, parameter.default) == (("3.9", "3.10", "0.0000001"), "3.10")
    assert job.retries.backoff == 1.5
    assert type(job.retries.backoff) is float


def test_yaml_keeps_a_plus_sign_in_text_and_reads_it_in_numbers(read):
    job = read(
        "yaml",
        YAML + "nice: +5\nenvironment: {PHONE: +4930123, ZIP: 01067}\n"
        "parameters: [{name: N, kind: number, default: +7}]",
    )
    assert (job.nice, job.parameters[0].default) == (5, "7")
    assert job.environment == {"PHONE": "+4930123", "ZIP": "01067"}


def test_a_number_out_of_range_is_rejected(read):
    with pytest.raises(Invalid, match="1e999 is out of range"):
        read("toml", TOML + "environment = {N = 1e999}")


def test_a_single_job_without_a_name_must_be_given_one(read):
    with pytest.raises(Invalid, match="name: is required"):
        read("toml", "script = 'true'")


def test_short_forms_are_accepted(read):
    job = read(
        "yaml",
        YAML + "after: [extract, 'count:failure']\nretries: 3\n"
        "environment: {PORT: 8080, PYTHON: 3.10}\ndescription:\n",
    )
    assert job.after == (Dependency(job="extract"), Dependency(job="count", on="failure"))
    assert (job.retries.count, job.description) == (3, "")
    assert job.environment == {"PORT": "8080", "PYTHON": "3.10"}


@pytest.mark.parametrize(
    "fields",
    [
        {"after": "a"},
        {"after": ["a"]},
        {"retries": 3},
        {"environment": {"A": 1}},
        {"owner": None},
        {"timeout": "10m"},
        {"timeout": 600.0},
        {"retries": {"delay": "1m"}},
        {"overlap": "Skip"},
        {"notify": {"on": ["FAILURE"]}},
    ],
)
def test_the_schema_accepts_short_forms(fields):
    job = {"name": "t", "script": "true", **fields}
    read_job(job)
    Draft202012Validator(job_schema()).validate(job)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("timeout: soon", "(seconds), or a duration such as 1h30m"),
        ("timeout: 1.5", "must be a whole number"),
        ("timeout: 10m\ntimeout_seconds: 600", "cannot be combined with timeout_seconds"),
        ("retries: {delay: 1, delay_seconds: 2}", "cannot be combined with delay_seconds"),
        ("retries: '3'", "or a number without quotes"),
        ("command: ls", "did you mean script?"),
        ("env: {A: b}", "did you mean environment?"),
        ("cron: '@daily'", "did you mean schedule?"),
        ("Schedule: '@daily'", "did you mean schedule?"),
        ("parameters: [{name: A, type: number}]", "did you mean kind?"),
        ("tags: prod", 'must be a list, such as ["prod"]'),
        ("environment: {DEBUG: True}", "must be text; put the value in quotes"),
        ("tags: prod, eu", 'must be a list, such as ["prod", "eu"]'),
        ("exit_codes: {warning: 24}", "must be a list, such as [24]"),
        ("wait_expired: fail", "'fail' is not one of miss, skip, run"),
        ("after_mode: both", "'both' is not one of any, all"),
        ("approver: yes", "'yes' is not one of none, operator, admin"),
        ("approve_in_workflow: yes", "must be true or false"),
        ("limits: {files_bytes: 1 gig}", "or a size such as 512M"),
        ("rollout: {batch: 0}", 'to 100000 without quotes, or a percentage such as "10%"'),
        ("wait_until: 630", 'a time of day such as "06:30" or a duration such as "2h", in quotes'),
        ("day_starts_at: 390", 'must be a time of day such as "06:30", in quotes'),
        ("umask: 18", "must be three octal digits such as 022, in quotes"),
        ("misfire: skip", "(policy, window_seconds, max_runs, per_minute, if_host_was_up)"),
        ("environment: {timeout_seconds: 60}", "`timeout_seconds` is inside [environment]"),
    ],
)
def test_errors_show_the_expected_form(read, line, message):
    with pytest.raises(Invalid) as raised:
        read("yaml", YAML + line)
    (error,) = raised.value.errors
    assert message in error.message


@pytest.mark.parametrize("field", ["wait_until", "must_end_by", "day_starts_at"])
def test_times_of_day_need_no_quotes(read, field):
    assert getattr(read("toml", f"{TOML}{field} = 06:30:00"), field) == "06:30"
    assert getattr(read("yaml", f"{YAML}{field}: 17:30:00"), field) == "17:30"
    assert getattr(read("yaml", f"{YAML}{field}: 17:30"), field) == "17:30"
    with pytest.raises(Invalid, match="time of day"):
        read("toml", f"{TOML}{field} = 06:30:15")


def test_items_keep_their_text(read):
    assert read("yaml", YAML + "for_each: [007, 1:30, 0x10]").for_each.items == (
        "007",
        "1:30",
        "0x10",
    )
    job = read("toml", TOML + r'for_each = ["\ufeffnorth", 2027-01-31]')
    assert job.for_each.items == ("north", "2027-01-31")


def test_a_job_field_below_a_table_causes_a_warning(read):
    job = read("toml", TOML + "[environment]\nMODE = 'full'\nschedule = '0 2 * * *'")
    (warning,) = misplaced_field_warnings(job)
    assert warning.startswith("`schedule` is inside [environment]")
    intended = read("toml", TOML + "owner = 'ada'\n[environment]\nowner = 'db'\nname = 'x'")
    assert misplaced_field_warnings(intended) == []


def test_a_short_field_name_below_a_table_causes_a_warning(read):
    (warning,) = misplaced_field_warnings(read("toml", TOML + "[environment]\ntimeout = '10m'"))
    assert warning.startswith("`timeout` is inside [environment]")


def test_the_schema_rejects_both_names_of_a_duration():
    job = {"name": "t", "script": "true", "timeout": 1, "timeout_seconds": 1}
    assert not Draft202012Validator(job_schema()).is_valid(job)


def test_other_spellings_are_stored_in_full_and_apply_only_once(croncord, node, tmp_path):
    path = tmp_path / "jobs.yaml"
    path.write_text(
        f"---\n{YAML}timeout: 10m\njitter_seconds: 60.0\nretries: {{count: 2, delay: 1m}}\n"
        "parameters: [{name: A, kind: CHOICE, choices: [EU], default: EU}]\n"
        "---\njobs: [{name: u, script: ls, after: t}]\n---\n"
    )
    assert croncord("job", "apply", "-f", str(path))[0] == 0
    job = node.job("t")
    assert (job.timeout_seconds, job.jitter_seconds, job.retries.delay_seconds) == (600, 60, 60)
    assert (job.parameters[0].kind, job.parameters[0].choices) == ("choice", ("EU",))
    assert croncord("job", "apply", "-f", str(path))[:2] == (0, "2 unchanged.\n")


def test_a_yaml_document_without_jobs_is_named(read):
    with pytest.raises(Invalid, match=r"job\.yaml:4: defines no jobs"):
        read("yaml", YAML + "---\ntimeout: 5")


def test_a_field_appended_to_an_export_belongs_to_the_job(croncord, node, read):
    node.do(node.backend.job("t", environment={"MODE": "full"}))
    job = read("toml", croncord("job", "export")[1] + "owner = 'ada'\n")
    assert (job.owner, job.environment) == ("ada", {"MODE": "full"})
