"""The settings of a deleted job as text."""

import msgspec

from croncord.jobfiles import toml_writer
from croncord.jobfiles.export import job_fields
from croncord.operations.job_definition import JobDefinition


def settings_text(definition: JobDefinition) -> str:
    """Return the definition without its script, in the format of a job file."""
    fields = job_fields(msgspec.json.decode(msgspec.json.encode(definition)))
    return toml_writer.document([{k: v for k, v in fields.items() if k != "script"}])
