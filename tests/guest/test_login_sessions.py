"""Runs for which `pam_systemd` opens a login session: in cron's PAM stack, as on RHEL, or in `su`'s."""

import pytest

from tests.guest.node import MIB, WORK, after, ending

pytestmark = pytest.mark.slow

AS_CRON = {"user": "app", "run_like": "cron"}
KINDS = {"plain": {}, "limited": {"limits": {"memory_bytes": 64 * MIB, "processes": 9}}}
RUNTIME_DIRECTORY = "/run/user/1500"
HOST = """
useradd --create-home --uid 1500 app
grep -q pam_systemd /etc/pam.d/cron || echo 'session optional pam_systemd.so' >>/etc/pam.d/cron
printf '[Login]\\nUserStopDelaySec=0\\n' >>/etc/systemd/logind.conf
systemctl restart systemd-logind
"""
UNTIL_NO_SESSION = f"while [ -e {RUNTIME_DIRECTORY} ]; do sleep 1; done"
FIRST_ATTEMPT_ONLY = "[ $CRONCORD_ATTEMPT = 1 ] || exit 0"


@pytest.fixture(scope="module", autouse=True)
def host(guest, node):
    guest(HOST)
    node.run_as_root()


@pytest.mark.parametrize("kind", KINDS)
def test_run_is_in_its_cgroup_and_has_a_session(guest, node, kind):
    script = "cat /proc/self/cgroup; ls -d $XDG_RUNTIME_DIR"
    run = node.run(f"where-{kind}", script, **AS_CRON, **KINDS[kind])
    cgroup, directory = run["excerpt"].splitlines()
    assert cgroup.endswith(f"/{run['id']}.1")
    assert (directory, run["detail"]) == (RUNTIME_DIRECTORY, "")
    guest(UNTIL_NO_SESSION)
    assert "Failed to release session" not in guest("journalctl --boot").stdout


@pytest.mark.parametrize("kind", KINDS)
def test_background_process_keeps_the_runtime_directory(guest, node, kind):
    name = f"background-{kind}"
    late = f"{after(name)}; cat /proc/self/cgroup $XDG_RUNTIME_DIR/file >{name}.saw"
    script = f"echo kept >$XDG_RUNTIME_DIR/file; ({late}) >/dev/null 2>&1 &"
    run = node.run(name, script, **AS_CRON, **KINDS[kind])
    assert run["detail"].startswith("1 processes started by the script are still running")

    guest("""
        until [ "$(loginctl show-user app --value --property State || echo gone)" != active ]; do
          sleep 1
        done
    """)
    guest(f"touch {WORK}/{name}; while pgrep --full '{run['id']}.[1]'; do sleep 1; done")

    assert node.read(f"{name}.saw").endswith(f"/{run['id']}.1\nkept\n")
    guest(UNTIL_NO_SESSION)


def test_kill_ends_the_session(guest, node):
    run = node.start("killed", "sleep 9999 & wait", **AS_CRON, kill_grace_seconds=3000)
    node.call(f"runs/{run}/kill", {})
    assert node.result(run)["state"] == "killed"
    guest(UNTIL_NO_SESSION)


def test_reboot_during_runs_like_cron(guest, node):
    fields = AS_CRON | {"delivery": "at_least_once"}
    trapping = f"{FIRST_ATTEMPT_ONLY}; trap 'exit %d' TERM HUP; sleep 9999 & wait"
    unfinished = [
        node.start("exit-0", trapping % 0, **fields),
        node.start("exit-20", trapping % 20, **fields),
        node.start("exit-0-limited", trapping % 0, **fields, **KINDS["limited"]),
    ]
    is_stopping = "systemctl is-active croncord | grep -q deactivating"
    script = f"{FIRST_ATTEMPT_ONLY}; until {is_stopping}; do sleep 1; done; ls -d $XDG_RUNTIME_DIR"
    nearly_done = node.start("nearly-done", script, **fields)

    guest.reboot()

    results = [node.result(it) for it in (*unfinished, nearly_done)]
    expected = [("succeeded", 2)] * 3 + [("succeeded", 1)]
    assert [(it["state"], it["attempt"]) for it in results] == expected
    assert {ending(it["attempts"][0]) for it in results[:3]} == {("failed", "node_stopped")}
    assert results[3]["excerpt"] == RUNTIME_DIRECTORY


def test_su_ends_before_the_node_is_told_to_stop(guest, node):
    def su(name):
        return f"su app -c 'touch {name}.in; exec sleep 9999'"

    repeated = node.start(
        "repeated", f"{FIRST_ATTEMPT_ONLY}; {su('repeated')}", delivery="at_least_once"
    )
    careless = node.start("careless", f"{su('careless')}; true")
    # systemd stops the node only after this service, which waits until both results are judged.
    guest(f"""
        {after("repeated.in")}; {after("careless.in")}
        cat >/run/slow-to-stop <<'END'
        while [ -e /var/lib/croncord/runs/{repeated}.1 -o -e /var/lib/croncord/runs/{careless}.1 ]
        do sleep 1; done
END
        systemd-run --remain-after-exit -p After=croncord.service -p 'ExecStop=sh /run/slow-to-stop' true
    """)

    guest.reboot()

    run = node.result(repeated)
    assert (run["state"], run["attempt"]) == ("succeeded", 2)
    assert ending(run["attempts"][0]) == ("failed", "node_stopped")
    assert "the host was shutting down" in node.result(careless)["detail"]
