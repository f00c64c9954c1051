"""A single container, as each kind of user and with the usual restrictions."""

import secrets

import pytest

from croncord.domain.feature_level import LEVEL
from tests.containers.build_images import EARLIER_IMAGE, LATEST_IMAGE
from tests.support.system.container_engine import DATA_DIR
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

RESTRICTED = ["--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges"]
TMPFS = ["--tmpfs", "/tmp"]  # noqa: S108  inside the container
REPORT = """id -u
printf %s "$PASSWORD" | wc -c
echo "$PASSWORD"
echo content > "$CRONCORD_FILES/report.txt"
"""


@pytest.fixture(scope="module")
def earlier_image(engine):
    return engine.load(EARLIER_IMAGE)


def sleeping_processes(node):
    return node.sh("cat /proc/[0-9]*/comm || true").split().count("sleep")


@pytest.mark.parametrize(
    ("uid", "options"),
    [
        pytest.param(0, [], id="default"),
        pytest.param(0, RESTRICTED, id="root-restricted"),
        pytest.param(999, ["--user", "croncord", *RESTRICTED], id="croncord-restricted"),
        pytest.param(999, ["--user", "croncord", *RESTRICTED, *TMPFS], id="croncord-tmpfs"),
        pytest.param(54321, ["--user", "54321", *RESTRICTED], id="any-uid-restricted"),
        pytest.param(54321, ["--user", "54321:0", *RESTRICTED, *TMPFS], id="any-uid-tmpfs"),
    ],
)
def test_jobs_work(start, uid, options):
    node = start(*options)
    assert node.sh(f"stat -c %u {DATA_DIR}/node.json") == str(uid)
    node.cli("secret", "set", "PASSWORD", "--file", "-", input="correct-horse")
    node.create_job("report", REPORT, "--secret", "PASSWORD")
    report = node.run_job("report")
    user, length, masked = node.cli("run", "logs", report).splitlines()
    assert (user, length) == (str(uid) if options else "999", "13")
    assert "horse" not in masked
    node.sh(f"croncord run artifacts {report} --to /dev/shm")
    assert node.sh("cat /dev/shm/report.txt") == "content"
    if user != "0":
        node.create_job("write", "touch file ~/other")
        node.run_job("write")

    node.create_job("endless", "sleep 600 & sleep 600")
    endless = node.json("job", "run", "endless")["id"]
    wait_until(lambda: sleeping_processes(node) == 2, "the script to start")
    node.cli("run", "kill", endless)
    node.wait_run(endless, "killed")
    node.cli("job", "edit", "endless", "--timeout", "1s")
    node.wait_run(node.json("job", "run", "endless")["id"], "timed_out")
    wait_until(lambda: sleeping_processes(node) == 0, "all processes of the script to be reaped")

    node.cli("doctor")
    expected = "no writable temporary directory"
    warnings = [it for it in node.log().splitlines() if " WARNING " in it or " ERROR " in it]
    assert [it for it in warnings if expected not in it] == []
    node.engine("stop", node.name)
    assert node.inspect("State.ExitCode") == "0"
    assert start(*options).cli("run", "logs", report).startswith(user)


@pytest.mark.parametrize("options", [[], ["--read-only"]], ids=["default", "read-only"])
def test_a_root_node_keeps_its_files_and_processes_from_jobs(start, options):
    assert start(*options).reach_of_a_job() == []


def test_a_root_node_can_allow_other_users(start):
    node = start("--env", "CRONCORD_ALLOW_OTHER_USERS=true")
    node.create_job("who", "id -un", "--user", "nobody")
    assert node.cli("run", "logs", node.run_job("who")) == "nobody"


def test_only_admins_can_put_a_job_on_a_node_without_root(start):
    node = start("--user", "999")
    refused = node.sh(f"! {node.operator()} croncord job create mine --command true 2>&1")
    assert "admin" in refused
    node.create_job("of-admin", "true")
    node.run_job("of-admin")


@pytest.mark.parametrize(("user", "name"), [("0", "root"), ("999", "croncord")])
def test_a_volume_of_the_latest_release_keeps_its_jobs_and_is_closed_to_new_ones(
    start, engine, user, name
):
    node = start("--user", user, image=engine.load(LATEST_IMAGE))
    node.create_job("who", "id -un; pwd; echo run >>count; wc -l <count")
    before = node.cli("run", "logs", node.run_job("who")).splitlines()
    node = start()
    wait_until(lambda: node.sh(f"stat -c %u {DATA_DIR}/node.json") == "0", "the node's restart")
    node.wait_ready()
    wait_until(lambda: node.json("cluster", "status")["level"]["agreed"] == LEVEL, "the new level")
    runs = "1" if name == "root" else "2"  # /root is not in the volume
    assert node.cli("run", "logs", node.run_job("who")).splitlines() == [name, before[1], runs]
    assert node.reach_of_a_job() == []


def test_a_volume_of_the_earlier_image_works_as_root_and_after_chown_as_croncord(
    start, engine, volume, earlier_image
):
    start(image=earlier_image).create_job("who", "id -un")
    node = start()
    assert node.cli("run", "logs", node.run_job("who")) == "root"
    engine("stop", node.name)
    refused = engine.attempt("run", "--rm", "-u", "999", "-v", f"{volume}:{DATA_DIR}", "croncord")
    assert refused.returncode == 78
    assert DATA_DIR in refused.stderr
    engine.as_root(f"chown -R croncord {DATA_DIR}", f"{volume}:{DATA_DIR}")
    node = start("--user", "croncord", *RESTRICTED)
    node.cli("job", "edit", "who", "--user", "croncord")
    assert node.cli("run", "logs", node.run_job("who")) == "croncord"


def test_a_volume_that_the_earlier_image_wrote_as_croncord_is_found(start, earlier_image):
    start("--user", "croncord", image=earlier_image).create_job("hello", "true")
    start("--user", "croncord").run_job("hello")


@pytest.mark.parametrize("user", ["root", "54321"])
def test_a_backup_is_restored_into_a_new_volume(start, engine, volume, user, tmp_path):
    options = ["--user", user, "--hostname", "n1", *RESTRICTED]
    node = start(*options)
    node.create_job("hello", "true")
    node.cli("cluster", "backup", f"{DATA_DIR}/backup")
    engine("cp", f"{node.name}:{DATA_DIR}/backup", tmp_path)
    (tmp_path / "backup").chmod(0o644)
    engine("rm", "--force", node.name)
    engine("volume", "rm", volume)
    mounts = ["-v", f"{tmp_path}/backup:/backup:ro", "-v", f"{volume}:{DATA_DIR}"]
    engine("run", "--rm", *options, *mounts, "croncord", "cluster", "restore", "/backup")
    start(*options).run_job("hello")


def test_volume_and_secret_can_belong_to_a_supplementary_group(start, engine, volume, tmp_path):
    """Kubernetes sets these owners and modes for `fsGroup: 2000`."""
    secret = tmp_path / "secret"
    secret.write_text(secrets.token_hex(16))
    secret.chmod(0o440)
    script = f"chown 0:2000 /secret {DATA_DIR}; chmod 2770 {DATA_DIR}; mkdir {DATA_DIR}/lost+found"
    engine.as_root(script, f"{secret}:/secret", f"{volume}:{DATA_DIR}")
    node = start(
        *("--user", "54321:54321", "--group-add", "2000", *RESTRICTED, *TMPFS),
        *("--volume", f"{secret}:/secret:ro", "--env", "CRONCORD_SECRET_FILE=/secret"),
    )
    node.create_job("hello", "true")
    node.run_job("hello")
    assert "accessible to other users" not in node.log()
