"""Jobs that misbehave, and how each ends. `docs/internals/misbehaving-jobs.md` lists them."""

import os
import sys
from typing import Any

import msgspec

PYTHON = f"#!{sys.executable}\n"
SYSTEM_PYTHON = "#!/usr/bin/python3\n"
MEGABYTE = 1024 * 1024
IS_ROOT = os.geteuid() == 0


class Hostile(msgspec.Struct, frozen=True, kw_only=True):
    """A job that misbehaves. `{place}` in its script is a directory of its own."""

    name: str
    """As in the table of the document."""
    script: str
    changes: dict[str, Any] = {}
    kill_when: bytes = b""
    """End it with `grace_seconds` as soon as it has printed this."""
    grace_seconds: int = 0
    continue_when: bytes = b""
    """Create the file `{place}/continue` as soon as this output is stored."""
    outcome: str = "exited"
    grouped_outcome: str = ""
    """The outcome where runs have control groups with all controllers, if it is another."""
    exit_code: int | None = None
    signal: int | None = None
    stdout: bytes | None = None
    stdout_bytes: int | None = None
    stderr: bytes = b""
    """What its error output holds among other things."""
    detail: str = ""
    """What the run's detail holds among other things."""
    leaves: bool = False
    """Whether processes are left alone, as they are when a script ends by itself."""
    user: str = ""
    """Needs a node that runs as root."""


HOSTILE = [
    Hostile(
        name="runs a fork bomb",
        script="[ $(id -u) = 0 ] && exit 99; f() { f | f & }; f; sleep 600",
        changes={"processes": 30, "timeout_seconds": 2, "kill_grace_seconds": 0},
        user="games",
        outcome="timed_out",
        grouped_outcome="limit_processes",
    ),
    Hostile(
        name="exceeds its process limit",
        script="for i in $(seq 12); do sleep 600 & done; wait",
        changes={"processes": 6},
        outcome="limit_processes",
        detail="limit of 6",
    ),
    Hostile(
        name="detaches with a double fork and setsid",
        script="(setsid bash -c 'setsid sleep 600 & sleep 600' &); echo ready; sleep 600",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="clears its environment and daemonizes",
        script="(env -i setsid sleep 600 >&- 2>&- &); echo ready; sleep 600",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="ignores SIGTERM",
        script="trap '' TERM; echo ready; while :; do sleep 1; done",
        kill_when=b"ready",
        grace_seconds=1,
        outcome="killed",
        signal=9,
    ),
    Hostile(
        name="shuts down slowly after SIGTERM",
        script="trap 'sleep 0.3; echo clean; exit 9' TERM; echo ready; while :; do sleep 0.1; done",
        kill_when=b"ready",
        grace_seconds=60,
        outcome="killed",
        exit_code=9,
        stdout=b"ready\nclean\n",
    ),
    Hostile(
        name="starts child processes on SIGTERM",
        script="trap 'for i in 1 2 3 4 5; do setsid sleep 600 & done' TERM; echo ready; "
        "while :; do sleep 0.1 || :; done",
        kill_when=b"ready",
        grace_seconds=1,
        outcome="killed",
        signal=9,
    ),
    Hostile(
        name="forks and exits in an endless loop",
        script=PYTHON
        + "import os, time\nif os.fork():\n    print('ready', flush=True)\n    time.sleep(600)\n"
        "while True:\n    if os.fork():\n        os._exit(0)\n    time.sleep(0.001)\n",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="suspends itself with SIGSTOP",
        script="kill -STOP $$",
        changes={"timeout_seconds": 1, "kill_grace_seconds": 60},
        outcome="timed_out",
        signal=15,
    ),
    Hostile(
        name="changes its process group",
        script="set -m; sleep 600 & sleep 600 & echo ready; sleep 600",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="kills its process group",
        script="echo before; kill -9 0; echo after",
        signal=9,
        stdout=b"before\n",
    ),
    Hostile(
        name="kills every process that it can signal",
        script="[ $(id -u) = 0 ] && exit 99; sleep 600 & kill -9 -1; exit 8",
        user="games",
        exit_code=8,
    ),
    Hostile(name="sends itself a fatal signal", script="kill -HUP $$; kill -SEGV $$", signal=1),
    Hostile(
        name="suspends its shim",
        script="kill -STOP $PPID; sleep 600",
        changes={"kill_grace_seconds": 0, "timeout_seconds": 1},
        outcome="timed_out",
    ),
    Hostile(
        name="suspends its shim on SIGTERM",
        script="trap 'kill -STOP $PPID; sleep 600' TERM; echo ready; while :; do sleep 0.1; done",
        kill_when=b"ready",
        grace_seconds=1,
        outcome="killed",
        signal=9,
    ),
    Hostile(
        name="kills its shim",
        script="setsid sleep 600 & kill -9 $PPID; sleep 600",
        changes={"kill_grace_seconds": 0},
        outcome="runner_killed",
        detail="the run's supervisor process was killed",
    ),
    Hostile(
        name="closes stdout and stderr and keeps running",
        script="exec >&- 2>&-; sleep 0.3; exit 4",
        exit_code=4,
        stdout=b"",
    ),
    Hostile(
        name="closes all file descriptors",
        script=PYTHON + "import os, time\nos.closerange(0, 4096)\ntime.sleep(0.2)\nos._exit(5)\n",
        exit_code=5,
        stdout=b"",
    ),
    Hostile(
        name="prints 100 MB",
        script="head -c 100000000 /dev/zero",
        changes={"log_bytes": MEGABYTE},
        exit_code=0,
        stdout_bytes=MEGABYTE,
        detail="98951424 bytes of logs were dropped",
    ),
    Hostile(
        name="prints endlessly, with on_limit: kill",
        script="yes",
        changes={"log_bytes": MEGABYTE, "on_limit": "kill", "kill_grace_seconds": 0},
        outcome="limit_log",
        stdout_bytes=MEGABYTE,
    ),
    Hostile(
        name="never prints a newline",
        script="head -c 300000 /dev/zero | tr '\\0' x",
        exit_code=0,
        stdout=b"x" * 300_000,
    ),
    Hostile(
        name="prints one byte at a time",
        script=PYTHON + "import os\nfor _ in range(20000):\n    os.write(1, b'x')\n",
        exit_code=0,
        stdout=b"x" * 20_000,
    ),
    Hostile(
        name="prints binary data",
        script=PYTHON
        + "import os\nos.write(1, bytes(range(256)) * 9 + b'\\xff\\n::progress \\xfe\\n')\n",
        exit_code=0,
        stdout=bytes(range(256)) * 9 + b"\xff\n::progress \xfe\n",
    ),
    Hostile(
        name="prints from a child process after it exits",
        script="(while kill -0 $$ 2>&-; do sleep 0.01; done; echo late) & echo early",
        exit_code=0,
        stdout=b"early\nlate\n",
    ),
    Hostile(
        name="leaves a child process that keeps stdout open",
        script="sleep 600 & exit 0",
        exit_code=0,
        detail="1 processes started by the script are still running and were not killed",
        leaves=True,
    ),
    Hostile(
        name="deletes its run directory",
        script='rm -rf "$(dirname "$0")"; echo gone; exit 6',
        exit_code=6,
        stdout=b"gone\n",
    ),
    Hostile(
        name="truncates its log spool file",
        script="echo one; until [ -e '{place}/continue' ]; do sleep 0.01; done; "
        ': > "$(dirname "$0")/spool"; exit 6',
        continue_when=b"one\n",
        exit_code=6,
        stdout=b"one\n",
    ),
    Hostile(
        name="deletes the shim's control socket",
        script='rm "$(dirname "$0")/control"; echo ready; sleep 600',
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="has an oversized environment in its job definition",
        script="true",
        changes={"environment": {f"A{i}": "x" * 32768 for i in range(200)}},
        outcome="start_failed",
        detail="the environment variables exceed this node's size limit",
    ),
    Hostile(
        name="creates an oversized environment",
        script="export X=$(head -c 200000 /dev/zero | tr '\\0' x); /bin/true",
        exit_code=126,
        stderr=b"Argument list too long",
    ),
    Hostile(
        name="creates zombie processes",
        script=PYTHON
        + "import os, time\nfor _ in range(100):\n    if not os.fork():\n        os._exit(0)\n"
        "print('ready', flush=True)\ntime.sleep(600)\n",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="leaves orphaned processes that exit later",
        script="for pid in $(for i in $(seq 50); do (sleep 0.1 >&- 2>&- & echo $!); done); do "
        "while kill -0 $pid 2>&-; do sleep 0.01; done; done; exit 3",
        exit_code=3,
    ),
    Hostile(
        name="uses a misleading process name",
        script="bash -c \"exec -a $'x) S 1 1 1 \\n' sleep 600\" & "
        "cp /bin/sleep '{place}/a) Z 1'; '{place}/a) Z 1' 600 & echo ready; sleep 600",
        kill_when=b"ready",
        outcome="killed",
    ),
    Hostile(
        name="specifies a missing interpreter",
        script="#!/no/such/program\n",
        outcome="start_failed",
        detail="no such file on this node",
    ),
    Hostile(
        name="specifies an interpreter with an invalid binary format",
        script="#!{place}/foreign\n",
        outcome="start_failed",
        detail="not an executable format that this node can run",
    ),
    Hostile(
        name="starts a program with an invalid binary format",
        script="{place}/foreign; exit $?",
        exit_code=126,
        stderr=b"Exec format error",
    ),
    Hostile(
        name="writes to the terminal",
        script="echo x > /dev/tty && exit 1; exit 3",
        exit_code=3,
        stdout=b"",
        stderr=b"/dev/tty",
    ),
    Hostile(
        name="reads from stdin",
        script='read -r line; echo "[$line]"; cat | wc -c',
        exit_code=0,
        stdout=b"[]\n0\n",
    ),
    Hostile(
        name="writes files until it reaches a size limit",
        script="ulimit -f 100; head -c 10000000 /dev/zero > '{place}/fill'; exit $?",
        exit_code=153,
    ),
    Hostile(
        name="exceeds its memory limit",
        script=PYTHON + "import time\nx = b'x' * (200 << 20)\ntime.sleep(600)\n",
        changes={"memory_bytes": 64 * MEGABYTE},
        outcome="limit_memory",
        detail="limit of 67108864",
    ),
    Hostile(
        name="opens files endlessly",
        script=PYTHON
        + "import os, sys\nfiles = []\ntry:\n    while True:\n        files.append(os.open('/', 0))\n"
        "except OSError as error:\n    sys.exit(error.errno)\n",
        changes={"open_files": 64},
        exit_code=24,
    ),
    Hostile(
        name="runs an endless CPU loop",
        script="while :; do :; done",
        changes={"timeout_seconds": 1, "kill_grace_seconds": 60, "nice": 19},
        outcome="timed_out",
        signal=15,
    ),
]
