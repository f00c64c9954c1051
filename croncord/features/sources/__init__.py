"""Git repositories as sources of jobs."""

from croncord.protocol.cli_noun import Extension, Noun

NOUNS = {
    "source": Noun("croncord.features.sources.cli", "manage git repositories that define jobs")
}
VERBS = {"doctor": Extension("croncord.features.sources.doctor")}
