"""Migration of jobs from crontabs, systemd timers, Cronicle and Dkron."""

from croncord.protocol.cli_noun import Noun

NOUNS = {
    "import": Noun(
        "croncord.features.imports.cli",
        "migrate jobs from crontabs, systemd timers, Cronicle or Dkron",
    ),
}
