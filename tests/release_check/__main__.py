"""The steps of the release check. Each needs at most 15 minutes on two cores."""

import os
import shlex
import sys
from dataclasses import replace

from tests import ROOT
from tests.release_check.runner import Step, main

PYTHON = shlex.quote(sys.executable)
PYTEST = f"tests/with_cgroup.sh {PYTHON} -m pytest"
CORES = len(os.sched_getaffinity(0))
IN_PARALLEL = f"-n {CORES * 3 // 2} --dist loadfile --no-loadscope-reorder"
BY_FILE = f"{PYTEST} {IN_PARALLEL}"
BY_TEST = f"{PYTEST} -n {CORES} --dist worksteal"
ALONE = ("tests/cluster/test_thousand_at_once.py", "tests/guard")

SPLIT_FILES = {
    "tests/rollout/test_rollout.py": [
        "plug_of_the_leader or lost_everything or removed_one_by_one or what_was_removed"
    ],
    "tests/rollout/test_rollout_adoption.py": ["[pip] or [role]"],
    "tests/rollout/test_rollout_autonomous.py": ["lost_quorum", "wrong_clocks", "local_release"],
    "tests/rollout/test_rollout_discovery.py": [
        "odd_files or came_back or each_conflict",
        "full_disk or local_release",
        "crontab_editor",
        "adoption-committed or release-committed",
        "entry-disabled or job-stopped",
        "result-in-transit or entry-restored",
    ],
    "tests/rollout/test_rollout_old_cluster.py": ["by_playbook", "through_0_7"],
    "tests/rollout/test_rollout_workers.py": [
        "inventory_sets or wiped_worker or label_from",
        "inventory_sets or becomes_a_member or restored_cluster",
    ],
    "tests/hosts/test_logs_without_power.py": ["follower"],
    "tests/hosts/test_partitions_and_power.py": ["[pauses]", "[power_cuts]"],
    "tests/kubernetes/test_lifecycle.py": [
        "scaling_down or rollbacks or removed_member or new_installation"
    ],
}
"""The `-k` expressions of a long file's later steps. Its first step has all other tests."""
PREPARING_TESTS = {
    "tests/rollout/test_rollout_workers.py": ["killed_at_the_new_level"],
    "tests/kubernetes/test_lifecycle.py": ["notes_lead", "growing"],
}
"""Later tests depend on these, so each step of the file repeats them."""


def parts(name, count, command):
    return [Step(f"{name}-{it}", f"{command} --part {it}/{count}") for it in range(1, count + 1)]


def optional(*steps):
    return [replace(it, is_default=False) for it in steps]


def without(*paths):
    return " ".join(f"--ignore {it}" for it in paths)


def files_of(suite, only_default=None):
    """Yield the steps for each file of a suite that has its own run.sh."""
    for file in sorted((ROOT / "tests" / suite).glob("test_*.py")):
        path = str(file.relative_to(ROOT))
        name = file.stem.removeprefix("test_").removeprefix(f"{suite}_").replace("_", "-")
        command = f"tests/{suite}/run.sh {path}"
        is_default = only_default is None or name in only_default
        if path not in SPLIT_FILES:
            yield Step(f"{suite}/{name}", command, is_default)
            continue
        first = f"not ({' or '.join(SPLIT_FILES[path])})"
        later = [" or ".join([*PREPARING_TESTS.get(path, []), it]) for it in SPLIT_FILES[path]]
        for number, tests in enumerate([first, *later], 1):
            yield Step(f"{suite}/{name}-{number}", f"{command} -k '{tests}'", is_default)


def guest_steps():
    packages = "package package_13 latest_package latest_package_13"
    yield Step("guest/build", f"{PYTHON} -m tests.testbed.builds {packages}")
    for debian in (12, 13):
        for it in files_of("guest"):
            yield Step(f"{it.name}-{debian}", f"CRONCORD_TEST_DEBIAN={debian} {it.command}")


def server_steps(suite, *files):
    """Yield the steps of these files again, for hosts that have what real servers have."""
    for it in files_of(suite, files):
        if it.is_default:
            yield Step(f"{it.name}-server", f"CRONCORD_TEST_VARIANT=server {it.command}")


def container_steps():
    selections = {
        "jobs": "tests/unit tests/cluster",
        "image": "tests/containers -k 'not test_container_compose and not test_container_recovery'",
        "compose": "tests/containers/test_container_compose.py",
    }
    for runtime in ("docker", "podman", "podman-5", "podman-rootless"):
        for name, tests in selections.items():
            command = f"CRONCORD_TEST_RUNTIMES={runtime} tests/containers/run.sh {tests}"
            is_default = (runtime, name) == ("docker", "image")
            yield Step(f"containers/{runtime}-{name}", command, is_default)
    recovery = "tests/containers/run.sh tests/containers/test_container_recovery.py"
    yield Step("containers/docker-recovery", f"CRONCORD_TEST_RUNTIMES=docker {recovery}")


FULL = f"make client-tools; {BY_FILE} -m '(full or real_clock) and not slow' {without(*ALONE)}"
FUTURE = f"tests/in_ten_years.sh {BY_FILE} -m 'not (slow or full or real_clock)'"
SLOW = f"{BY_TEST} -m slow"
FRESH_SEEDS = f"{SLOW} tests/simulation -k fresh_seeds"
MANY_SEEDS = f"{SLOW} -k thousands_of_seeds tests/simulation"
OTHER_SEEDS = f"{SLOW} tests/simulation -k 'not (fresh_seeds or thousands_of_seeds)'"
TIMER_FILES = ("discovery-timers", "adopted-services", "adopted-updates")
SOAK = f"{PYTHON} -m tests.soak"

STEPS = [
    Step("full/static", "make --keep-going lint types ansible-lint helm-lint newest-python"),
    *parts("full/tests", 6, FULL),
    *(Step(f"full/alone-{n}", f"{PYTEST} -m 'not slow' {it}") for n, it in enumerate(ALONE, 1)),
    *parts("future/gate", 3, FUTURE),
    *parts("seeds/fresh", 3, FRESH_SEEDS),
    Step("soaks/ledger", f"{SOAK}.run_history_soak --minutes 5"),
    Step("soaks/build", f"{PYTHON} -m tests.testbed.builds wheel"),
    Step("soaks/year", f"{SOAK}.year"),
    Step("slow/linearizability", f"CRONCORD_TEST_ROUNDS=1 {PYTEST} -m slow tests/linearizability"),
    Step("slow/packages", f"{PYTEST} -m slow tests/packages"),
    *guest_steps(),
    *server_steps("guest", "shutdown"),
    Step(
        "rollout/build",
        f"{PYTHON} -m tests.testbed.builds ansible package latest_package package_0_3",
    ),
    *files_of("rollout", {"rollout", "adoption", "apt-upgrade", "old-cluster", "role-restore"}),
    *server_steps("rollout", "adoption", "migration", *TIMER_FILES),
    *files_of("hosts"),
    Step("kubernetes/build", f"{PYTHON} -m tests.containers.build_images"),
    *files_of("kubernetes", {"lifecycle", "recovery"}),
    *container_steps(),
    *optional(
        *parts("slow/cluster", 4, f"{PYTEST} -m slow tests/cluster"),
        *parts("slow/processes", 3, f"{PYTEST} -m 'slow and cluster' tests/unit"),
        *parts("slow/unit", 4, f"{BY_TEST} -m 'slow and not cluster' tests/unit"),
        *parts("slow/browser-and-fuzzing", 2, f"{SLOW} tests/browser tests/hostile"),
        *parts("slow/properties", 2, f"{BY_TEST} --hypothesis-profile=fresh -m hypothesis"),
        *parts("seeds/other", 5, OTHER_SEEDS),
        *parts("seeds/thousands", 15, MANY_SEEDS),
        Step("soaks/raft", f"{SOAK}.raft_soak --minutes 12"),
        Step("soaks/raft-fuzz", f"{SOAK}.raft_fuzz --minutes 10"),
        Step("soaks/raft-large-state", f"{SOAK}.raft_large_state"),
    ),
]

if __name__ == "__main__":
    sys.exit(main(STEPS))
