"""Shell completion gets job names from a member of every release."""

from argparse import Namespace

import pytest

from croncord.cli.job_names import fetch_names
from croncord.client import http
from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.releases import releases

pytestmark = pytest.mark.cluster

*OLDER, LAST = releases()


@pytest.mark.parametrize(
    "release",
    [LAST, *(pytest.param(it, marks=pytest.mark.slow) for it in OLDER)],
    ids=lambda it: it.version,
)
def test_an_older_member_gives_the_names_with_the_prefix(release, tmp_path, monkeypatch):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.release = release
    with fleet:
        for name in ("a", "B", "b", "b 1", "b 2", "c", "d"):
            job = {"name": name, "script": "#!/bin/bash\ntrue\n", "description": f"{name}!\nMore"}
            node.post("/api/v1/jobs", job)
        args = Namespace(url=node.url, token=TOKEN)
        assert list(fetch_names(args, "")) == ["B", "a", "b", "b 1", "b 2", "c", "d"]
        monkeypatch.setattr(http, "_PAGE", 2)
        assert fetch_names(args, "b") == {"b": "b!", "b 1": "b 1!", "b 2": "b 2!"}
