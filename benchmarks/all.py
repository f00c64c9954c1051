"""Runs all benchmarks in full, one program after another.

    python benchmarks/all.py [--short]

`--short` uses the smallest sizes, to check that the programs still work, and leaves out the aims. A program
that fails is named at the end, and the others still run. Dkron and etcd take part if they are on PATH.
"""

import argparse
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent


class Program(NamedTuple):
    """A program, and its arguments in the short and in the full form."""

    path: str
    short: str | None
    full: str = ""


PROGRAMS = (
    Program("aims/measure.py", None),
    Program("cluster/lateness.py", "--seconds 5", "--seconds 60"),
    Program("cluster/failover.py", "1 --down 6", "8"),
    Program("cluster/failover.py", None, "8 --strategy random --down 75"),
    Program("cluster/comparison.py", "--rounds 1 --bursts 20 --calls 5 --seconds 5 --kills 1"),
    Program("cluster/at_once.py", "20"),
    Program("cluster/one_host.py", "--jobs 30 --due 25 --rounds 1"),
    Program("cluster/busy_minute.py", "--runs 120"),
    Program("cluster/alert_noise.py", None),
    Program("fleet/discovery.py", "--workers 5 --adopt 20 --seconds 3", "--adopt 1000"),
    Program("cluster/observers.py", "--observers 1 --steps 1"),
    Program("fleet/compare.py", "--workers 3 --only burst"),
    Program("fleet/compare.py", None, "--alone --only kill-leader kill-all"),
    Program("fleet/compare.py", None, "--sizing"),
    Program("fleet/compare.py", None, "--autonomous --only burst"),
    Program("fleet/backlog.py", "--only worker-cut fleet-off --workers 3 --minutes 5"),
    Program("scale/table.py", "--only tabs --seconds 3", "--size tenth full"),
    Program("scale/every_read.py", "--jobs 100 200 --only ^GET|^MCP|doctor"),
    Program("consensus/run.py", "--rounds 1 --seconds 1"),
    Program("runs/run.py", "20", "500"),
    Program("logs/capture.py", "--megabytes 1 --rounds 1"),
    Program("planner/decisions.py", "--jobs 100 --rows 10 --nodes 20 --rounds 5"),
    Program("run_history/rows.py", "--rows 20000", "--rows 1000000"),
)


def main() -> int:
    """Run them; returns 1 when one failed."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--short", action="store_true")
    is_short = parser.parse_args().short
    failed = []
    for program in PROGRAMS:
        arguments = program.short if is_short else program.full
        if arguments is None:
            continue
        print(f"\n== {program.path} {arguments}", flush=True)
        begun = time.monotonic()
        command = [sys.executable, str(HERE / program.path), *arguments.split()]
        if subprocess.run(command, check=False).returncode:
            failed.append(program.path)
        print(f"   ({time.monotonic() - begun:.0f} s)", flush=True)
    for path in failed:
        print(f"FAILED: {path}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
