"""Migration of jobs from crontabs, Cronicle and Dkron."""

from croncord.cli.noun import Noun

NOUNS = {
    "crontab": Noun("croncord.features.imports.crontab.cli", "migrate jobs from crontabs"),
    "import": Noun("croncord.features.imports.cli", "migrate jobs from Cronicle or Dkron"),
}
