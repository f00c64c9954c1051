"""Git sources are refused during an upgrade from 0.3.0, and then take over the existing jobs."""

import pytest

from tests.support.nodes.fleet import TOKEN, wait_for
from tests.support.nodes.mixed_fleet import PATIENCE, MixedFleet, old_cli
from tests.support.nodes.tls_fleet import croncord
from tests.support.releases import releases
from tests.support.servers.git_servers import Repository
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

LOAD = 'name = "load"\nscript = "echo load"\n'
SHOP = "/api/v1/sources/shop"


def test_a_job_file_applies_during_the_upgrade_and_becomes_a_source_after_it(tmp_path):
    release = next(it for it in releases() if it.level == 3)
    repository = Repository(tmp_path / "shop")
    repository.commit({"load.toml": LOAD})
    source = {"repository": repository.url, "manual": True}
    planner = {"name": "pr", "role": "operator", "scopes": ["plan"]}
    with http_sink() as sink, MixedFleet(tmp_path, release, sink) as fleet:
        fleet.settle()
        leader, first, last = fleet.leader_first()
        fleet.restart(first, None)
        fleet.restart(leader, None)
        first.change("PUT", SHOP, source, expect=[409])
        first.post("/api/v1/tokens", planner, expect=[409])
        first.post("/api/v1/jobs:apply", {"jobs": [{"name": "a", "script": ":"}]}, expect=[409])
        for verb in ("plan", "apply"):
            options = ("-f", repository.directory, "--url", first.url)
            done = croncord("job", verb, *options, CRONCORD_TOKEN=TOKEN)
            assert (done.returncode, "create load" in done.stdout) == (0, True), done.stderr
        job = last.get("/api/v1/jobs/load")

        fleet.restart(last, None)
        wait_for(lambda: last.get("/api/v1/cluster")["level"]["agreed"] >= 4, PATIENCE, "level 4")
        last.change("PUT", SHOP, source)
        last.post(f"{SHOP}/sync")
        managed = last.get("/api/v1/jobs/load")
        assert (managed["id"], managed["managed_by"]["file"]) == (job["id"], "load.toml")
        first.change("PATCH", "/api/v1/jobs/load", {"script": "false"}, expect=[409])

        exported = tmp_path / "exported.toml"
        exported.write_text(old_cli(release, last, "job", "export", "load"))
        assert "1 unchanged" in old_cli(release, last, "job", "apply", "-f", exported)
        fleet.check_on_time(*fleet.nodes)
        fleet.finish()
        fleet.check_states()
