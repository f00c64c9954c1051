"""Migration of jobs from crontabs, systemd timers, Cronicle and Dkron."""

from croncord.protocol.cli_noun import Noun

NOUNS = {
    "crontab": Noun(
        "croncord.features.imports.crontab.cli", "migrate jobs from crontabs", is_replaced=True
    ),
    "import": Noun(
        "croncord.features.imports.cli",
        "migrate jobs from crontabs, systemd timers, Cronicle or Dkron",
    ),
}
