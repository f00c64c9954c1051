"""Deleting jobs, and restoring or purging deleted ones."""

from croncord.protocol.cli_noun import Extension

VERBS = {
    "job": Extension(
        "croncord.features.deleted_jobs.cli", ("delete", "rm", "deleted", "restore", "purge")
    )
}
