"""Names that other schedulers allow become names that jobs may have."""

from croncord.domain.jobs.validation import look_alike_errors, name_errors
from croncord.features.imports.source_job import free_name


def test_an_imported_name_is_one_that_a_job_may_have():
    taken = set()
    for text in ("nightly  report", "nightly\u00a0report", " a/b\n", "x" * 127 + " y", "  "):
        name = free_name(text, taken, "mark")
        assert not [*name_errors(name), *look_alike_errors(name)], name
    assert {"nightly report", "nightly report-mark", "a-b-", "job"} <= taken
